//! The source of the mesh's frequent timers. The application may replace Tokio's with its own.

use std::{fmt::Debug, future::poll_fn, pin::Pin, time::Instant};

pub use quinn::AsyncTimer;
use quinn::{Runtime as _, TokioRuntime};
use tokio::runtime::Handle;

/// Creates the timers that QUIC and gossip use. The mesh thread must drive their expiry, but any thread may create or
/// reset one.
pub trait Timers: Debug + Send + Sync {
    /// A timer that completes at `deadline`.
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>>;
}

impl Timers for Handle {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        let _entered = self.enter();
        TokioRuntime.new_timer(deadline)
    }
}

/// Moves `timer` to `deadline`, and completes when it expires. Cancel safe.
pub(crate) async fn sleep_until(timer: &mut Pin<Box<dyn AsyncTimer>>, deadline: Instant) {
    timer.as_mut().reset(deadline);
    poll_fn(|cx| timer.as_mut().poll(cx)).await;
}

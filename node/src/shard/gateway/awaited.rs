//! The futures of the handler's deferred results, which the shard's event loop runs outside the gateway.

use std::{
    fmt,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::Pin,
    task::Poll,
};

use tokio::sync::oneshot;

use crate::shard::{
    handler::{Admission, Completion, Decision, Deferred, Handled, Refused},
    socket_ref::SocketRef,
};

/// A future of the handler. Its output is for `Gateway::resume`.
pub(crate) struct Awaited(pub(crate) Pin<Box<dyn Future<Output = Resume>>>);

/// An operation that continues because its future has completed, with the callback that produces the handler's result.
pub(crate) enum Resume {
    Event { socket_ref: SocketRef, name: String, finish: Completion<Handled> },
    Connect { socket_ref: SocketRef, auth: Option<String>, finish: Completion<Admission> },
    Rejoin { socket_ref: SocketRef, to: oneshot::Sender<Result<(), Refused>>, finish: Completion<Decision> },
}

impl Awaited {
    pub(super) fn new<T: 'static>(
        deferred: Deferred<T>,
        resume: impl FnOnce(Completion<T>) -> Resume + 'static,
    ) -> Awaited {
        Awaited(Box::pin(async move { resume(catch_future_panic(deferred.into_future()).await) }))
    }
}

impl fmt::Debug for Awaited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Awaited")
    }
}

/// Catches a panic in the future and raises it again in its callback, where it closes the connection like any other
/// handler panic.
async fn catch_future_panic<T: 'static>(mut future: Pin<Box<dyn Future<Output = Completion<T>>>>) -> Completion<T> {
    poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
        Ok(polled) => polled,
        Err(panic) => {
            let callback: Completion<T> = Box::new(|_| resume_unwind(panic));
            Poll::Ready(callback)
        }
    })
    .await
}

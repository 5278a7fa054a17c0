//! What every thread runs on. Each has its own Tokio runtime, so tasks never move between threads.
//!
//! - Time and pacing: `clock`, `time`, `timers`, `rate`, `pace`, `echo`.
//! - Queues and memory: `mailbox`, `memory_budget`, `pressure`.
//! - Random ids: `random`.

pub(crate) mod clock;
pub(crate) mod echo;
pub(crate) mod mailbox;
pub(crate) mod memory_budget;
pub(crate) mod pace;
pub(crate) mod pressure;
pub(crate) mod random;
pub(crate) mod rate;
#[cfg(test)]
pub(crate) mod simulated;
pub(crate) mod time;
pub(crate) mod timers;

use std::{future::poll_fn, io, panic::resume_unwind};

use send_wrapper::SendWrapper;
use tokio::{
    runtime::{Builder, Runtime},
    task::LocalSet,
};

/// The most polls of [`run_local`] between two checks for I/O. One poll of its `LocalSet` can run dozens of tasks.
const POLLS_PER_IO_CHECK: u32 = 4;

/// A runtime that runs on the calling thread, with I/O and timers.
pub(crate) fn single_threaded() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// Runs a future, and the local tasks that it spawns, on a new runtime on the calling thread.
///
/// The future is a task of that runtime. Whenever a task wakes the argument of `block_on`, Tokio first polls the kernel.
pub(crate) fn run_local<T: Send + 'static>(future: impl Future<Output = T> + 'static) -> io::Result<T> {
    let runtime = Builder::new_current_thread().enable_all().event_interval(POLLS_PER_IO_CHECK).build()?;
    let mut local = SendWrapper::new(Box::pin(async { LocalSet::new().run_until(future).await }));
    let task = runtime.spawn(poll_fn(move |cx| local.as_mut().poll(cx)));
    Ok(runtime.block_on(task).unwrap_or_else(|error| resume_unwind(error.into_panic())))
}

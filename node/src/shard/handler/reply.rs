//! The outcome of a request made from outside the shards.
//!
//! Invariants:
//! - The outcome is delivered once.
//! - The request runs whether or not the caller waits for it.
//! - If the node shuts down first, the outcome is `draining`.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use tokio::sync::oneshot;

use super::{Code, Refused};

/// A pending outcome. Await it on any executor, or call [`Reply::wait`] on a thread that may block. Dropping it ignores
/// the outcome.
#[derive(Debug)]
#[must_use = "the request runs regardless; call `drop` to ignore its outcome"]
pub struct Reply<T>(oneshot::Receiver<Result<T, Refused>>);

/// The sending end of a `Reply`.
#[derive(Debug)]
pub(super) struct ReplySender<T>(oneshot::Sender<Result<T, Refused>>);

impl<T> Reply<T> {
    pub(super) fn new() -> (ReplySender<T>, Reply<T>) {
        let (sender, reply) = oneshot::channel();
        (ReplySender(sender), Reply(reply))
    }

    /// Blocks this thread until the outcome arrives. Never call it in a handler or an asynchronous task: it would block
    /// the thread that has to reply, and panics there.
    ///
    /// # Errors
    /// The request was refused; see [`Refused`].
    pub fn wait(self) -> Result<T, Refused> {
        self.0.blocking_recv().unwrap_or_else(|_| Err(ended()))
    }
}

impl<T> Future for Reply<T> {
    type Output = Result<T, Refused>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|received| received.unwrap_or_else(|_| Err(ended())))
    }
}

impl<T> ReplySender<T> {
    /// Sends the outcome, ignoring a `Reply` that was dropped.
    pub(super) fn send(self, outcome: Result<T, Refused>) {
        let _ = self.0.send(outcome);
    }
}

fn ended() -> Refused {
    Refused::new(Code::Draining, "this node is shutting down; the operation may or may not have taken effect")
}

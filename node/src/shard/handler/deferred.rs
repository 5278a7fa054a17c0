//! Asynchronous handler results.
//!
//! Invariants:
//! - While a result is pending, later events of that socket wait. Other sockets continue.
//! - The callback runs once, on the socket's thread. The socket may have disconnected by then.

use std::{fmt, pin::Pin};

use super::Socket;

/// The callback that produces the handler's result once the future has completed.
pub(crate) type Completion<T> = Box<dyn FnOnce(&mut Socket<'_>) -> T>;

/// A handler result that is produced when a future completes.
///
/// The future runs on the shard's thread, inside its tokio runtime. It may await anything, but must not block. To use
/// another thread, await a channel: if that thread drops the sender, `then` gets an error and can refuse. A future that
/// never completes leaves the client waiting, so give it a timeout.
#[must_use]
pub struct Deferred<T>(Pin<Box<dyn Future<Output = Completion<T>>>>);

impl<T: 'static> Deferred<T> {
    /// Awaits `future`, then calls `then` with its output to produce the result. The socket may have disconnected by
    /// then ([`Socket::is_connected`]).
    pub fn new<O: 'static>(
        future: impl Future<Output = O> + 'static,
        then: impl FnOnce(&mut Socket<'_>, O) -> T + 'static,
    ) -> Deferred<T> {
        Deferred(Box::pin(async move {
            let outcome = future.await;
            let completion: Completion<T> = Box::new(|socket| then(socket, outcome));
            completion
        }))
    }

    /// Transforms the result with `then` once it is available.
    pub fn map<U: 'static>(self, then: impl FnOnce(&mut Socket<'_>, T) -> U + 'static) -> Deferred<U> {
        Deferred::new(self.0, |socket, completion| {
            let result = completion(socket);
            then(socket, result)
        })
    }

    pub(crate) fn into_future(self) -> Pin<Box<dyn Future<Output = Completion<T>>>> {
        self.0
    }
}

impl<T> fmt::Debug for Deferred<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Later")
    }
}

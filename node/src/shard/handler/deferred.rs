//! Answers of a program that take time.
//!
//! Invariants: whoever is answered later waits, and so does what it says meanwhile; the others go on; an answer is said once,
//! on the thread of its socket, and the socket may be gone by then.

use std::{fmt, pin::Pin};

use super::Socket;

/// What is said when somebody else has answered.
pub(crate) type Word<T> = Box<dyn FnOnce(&mut Socket<'_>) -> T>;

/// An answer that comes when a future has ended.
///
/// The future runs on the thread of the shard, inside its tokio runtime: it may await anything and must not block. What
/// another thread works out is awaited through a channel; if that thread forgets to answer, the channel says so, and `then` can
/// refuse. A future that never ends leaves its client waiting: give it a timeout.
#[must_use]
pub struct Later<T>(Pin<Box<dyn Future<Output = Word<T>>>>);

impl<T: 'static> Later<T> {
    /// What `then` makes of the outcome of `asked`. The socket may be gone when it is called ([`Socket::is_connected`]).
    pub fn new<O: 'static>(
        asked: impl Future<Output = O> + 'static,
        then: impl FnOnce(&mut Socket<'_>, O) -> T + 'static,
    ) -> Later<T> {
        Later(Box::pin(async move {
            let outcome = asked.await;
            let word: Word<T> = Box::new(|socket| then(socket, outcome));
            word
        }))
    }

    /// Something else made of this answer.
    pub fn map<U: 'static>(self, then: impl FnOnce(&mut Socket<'_>, T) -> U + 'static) -> Later<U> {
        Later::new(self.0, |socket, word| {
            let answer = word(socket);
            then(socket, answer)
        })
    }

    pub(crate) fn into_future(self) -> Pin<Box<dyn Future<Output = Word<T>>>> {
        self.0
    }
}

impl<T> fmt::Debug for Later<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Later")
    }
}

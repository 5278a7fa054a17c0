//! Queues between threads. Messages are sent in batches and counted in bytes, with one wake-up per batch.
//!
//! Invariants: a sender never blocks, and each sender's order is preserved. `bytes` matches the queue, because both
//! change under one lock.
//!
//! Backpressure applies where work enters the node, not between its threads. Frames and replies that result from
//! admitted work are always queued, because refusing one would break a room's order. Code that admits new work (a
//! socket's event, a peer's lane) first checks `is_full` or awaits `ready`.

use std::{
    cell::Cell,
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Bytes that may be queued for one thread before new work is refused.
pub(crate) const MAILBOX_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The size of a message, for a mailbox's byte count.
pub(crate) trait Weigh {
    /// The size in bytes, including payloads. Never zero.
    fn weight(&self) -> usize;
}

thread_local! {
    /// Whether this thread is inside [`send_with_others`], which wakes the receivers later.
    static IS_BATCHING: Cell<bool> = const { Cell::new(false) };
}

/// Calls `send`, lets the thread's other ready tasks run, and only then wakes the receivers. Concurrent requests thus
/// share one wake-up. `send` may use only these `mailboxes`. Cancelling the future also wakes them.
pub(crate) async fn send_with_others<T: Weigh, R>(mailboxes: &[Sender<T>], send: impl FnOnce() -> R) -> R {
    struct Wake<'a, T: Weigh>(&'a [Sender<T>]);

    impl<T: Weigh> Drop for Wake<'_, T> {
        fn drop(&mut self) {
            IS_BATCHING.set(false);
            self.0.iter().for_each(Sender::wake);
        }
    }

    let _wake = Wake(mailboxes);
    IS_BATCHING.set(true);
    let result = send();
    IS_BATCHING.set(false);
    tokio::task::yield_now().await;
    result
}

struct Shared<T> {
    queue: Mutex<VecDeque<T>>,
    bytes: AtomicUsize,
    filled: Notify,
    emptied: Notify,
}

/// The sending side; cheap to clone.
pub(crate) struct Sender<T>(Arc<Shared<T>>);

/// The receiving side.
pub(crate) struct Receiver<T>(Arc<Shared<T>>);

pub(crate) fn mailbox<T: Weigh>() -> (Sender<T>, Receiver<T>) {
    let shared = Arc::new(Shared {
        queue: Mutex::new(VecDeque::new()),
        bytes: AtomicUsize::new(0),
        filled: Notify::new(),
        emptied: Notify::new(),
    });
    (Sender(shared.clone()), Receiver(shared))
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Sender<T> {
        Sender(self.0.clone())
    }
}

impl<T: Weigh> Sender<T> {
    pub(crate) fn send(&self, message: T) {
        self.send_all(std::iter::once(message));
    }

    /// Adds a batch, in order, with one wake-up.
    pub(crate) fn send_all(&self, messages: impl IntoIterator<Item = T>) {
        self.queue_all(messages);
        if !IS_BATCHING.get() {
            self.0.filled.notify_one();
        }
    }

    /// Wakes the receiver if messages are queued. Otherwise it takes no lock, so it is cheap to call for every mailbox.
    pub(crate) fn wake(&self) {
        if self.bytes() > 0 {
            self.0.filled.notify_one();
        }
    }

    /// Adds a batch without a wake-up. [`Sender::wake`] must follow.
    pub(crate) fn queue_all(&self, messages: impl IntoIterator<Item = T>) {
        let mut added = 0;
        let mut queue = self.0.queue.lock();
        for message in messages {
            added += message.weight();
            queue.push_back(message);
        }
        // Update the count inside the lock, so that `take` cannot reset it before these bytes are added.
        self.0.bytes.fetch_add(added, Ordering::Relaxed);
    }

    /// Whether new work should be refused.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes() > MAILBOX_BYTES_MAX
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.bytes.load(Ordering::Relaxed)
    }

    /// Waits until the mailbox is not full. Cancel safe.
    pub(crate) async fn ready(&self) {
        loop {
            let emptied = self.0.emptied.notified();
            if !self.is_full() {
                return;
            }
            emptied.await;
        }
    }
}

impl<T: Weigh> Receiver<T> {
    /// Waits for messages and takes all of them. Cancel safe: messages are removed only when it returns.
    pub(crate) async fn recv(&mut self) -> VecDeque<T> {
        self.filled().await;
        self.take()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.queue.lock().is_empty()
    }

    /// Waits until a message is queued. Cancel safe.
    pub(crate) async fn filled(&self) {
        while self.is_empty() {
            self.0.filled.notified().await;
        }
    }

    /// Takes all queued messages without waiting.
    pub(crate) fn take(&mut self) -> VecDeque<T> {
        let batch = {
            let mut queue = self.0.queue.lock();
            self.0.bytes.store(0, Ordering::Relaxed);
            std::mem::take(&mut *queue)
        };
        self.0.emptied.notify_waiters();
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Heavy(u8);

    impl Weigh for Heavy {
        fn weight(&self) -> usize {
            MAILBOX_BYTES_MAX / 2 + 1
        }
    }

    #[tokio::test]
    async fn a_full_mailbox_is_ready_again_once_it_was_read() {
        let (sender, mut receiver) = mailbox();
        sender.send_all([Heavy(1), Heavy(2)]);
        assert!(sender.is_full());
        let (batch, ()) = tokio::join!(receiver.recv(), sender.ready());
        assert_eq!(batch.iter().map(|heavy| heavy.0).collect::<Vec<_>>(), [1, 2]);
        assert_eq!(sender.bytes(), 0);
    }
}

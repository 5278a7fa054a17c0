//! Waking the threads of the store.

use std::{
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// Locks a mutex even if a thread panicked while holding it. Such a panic ends the session, whose state is then
/// discarded.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A counter of notifications. A thread reads it, checks its condition, and then waits for it to change, so it misses
/// none.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    count: Mutex<u64>,
    changed: Condvar,
}

impl Signal {
    pub(crate) fn count(&self) -> u64 {
        *lock(&self.count)
    }

    pub(crate) fn notify(&self) {
        *lock(&self.count) += 1;
        self.changed.notify_all();
    }

    /// Waits until the count differs from `seen`, at most for `timeout`.
    pub(crate) fn wait(&self, seen: u64, timeout: Duration) {
        drop(self.changed.wait_timeout_while(lock(&self.count), timeout, |count| *count == seen));
    }
}

/// One signal per thread.
#[derive(Debug, Default)]
pub(crate) struct Signals {
    pub(crate) writer: Signal,
    pub(crate) syncer: Signal,
    pub(crate) reclaimer: Signal,
    pub(crate) reader: Signal,
    pub(crate) supervisor: Signal,
}

impl Signals {
    pub(crate) fn notify_all(&self) {
        [&self.writer, &self.syncer, &self.reclaimer, &self.reader, &self.supervisor]
            .into_iter()
            .for_each(Signal::notify);
    }
}

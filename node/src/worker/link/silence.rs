//! What has happened since a worker last sent anything.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

#[derive(Debug, Default)]
pub(crate) struct Silence {
    missed_ping: AtomicBool,
    silent: AtomicBool,
    unconfirmed: AtomicU64,
}

impl Silence {
    /// Sets whether the worker has missed its pings.
    pub(crate) fn set_silent(&self, silent: bool) {
        self.silent.store(silent, Relaxed);
        if !silent {
            self.unconfirmed.store(0, Relaxed);
            self.missed_ping.store(false, Relaxed);
        }
    }

    /// Records the first sign of silence, which counts until the worker sends anything.
    pub(crate) fn note_missed_ping(&self) {
        self.missed_ping.store(true, Relaxed);
    }

    pub(crate) fn has_missed_ping(&self) -> bool {
        self.missed_ping.load(Relaxed)
    }

    pub(super) fn is_silent(&self) -> bool {
        self.silent.load(Relaxed)
    }

    /// The client packets that were queued after the worker last sent anything.
    pub(crate) fn unconfirmed(&self) -> u64 {
        self.unconfirmed.load(Relaxed)
    }

    pub(super) fn note_packet(&self) {
        self.unconfirmed.fetch_add(1, Relaxed);
    }
}

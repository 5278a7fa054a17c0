//! What has happened since a worker last sent anything.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

#[derive(Debug, Default)]
pub(crate) struct Silence {
    missed_ping: AtomicBool,
    silent: AtomicBool,
    unconfirmed: AtomicU64,
    /// The carrier of the link has reported that the worker misses its pings.
    stalled: AtomicBool,
    /// The reader of a carried link waits for bytes.
    waiting: AtomicBool,
    /// The reader of a carried link has read bytes since [`Silence::take_activity`].
    has_read: AtomicBool,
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

    pub(crate) fn set_stalled(&self, stalled: bool) {
        self.stalled.store(stalled, Relaxed);
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled.load(Relaxed)
    }

    pub(crate) fn note_waiting(&self) {
        self.waiting.store(true, Relaxed);
    }

    pub(crate) fn note_read(&self) {
        self.waiting.store(false, Relaxed);
        self.has_read.store(true, Relaxed);
    }

    /// Whether a carried link has brought bytes since the last call, or is not being read for backpressure.
    pub(crate) fn take_activity(&self) -> bool {
        self.has_read.swap(false, Relaxed) || !self.waiting.load(Relaxed)
    }

    /// The client packets that were queued after the worker last sent anything.
    pub(crate) fn unconfirmed(&self) -> u64 {
        self.unconfirmed.load(Relaxed)
    }

    pub(super) fn note_packet(&self) {
        self.unconfirmed.fetch_add(1, Relaxed);
    }
}

//! Which clients a worker may get, as the worker itself, the supervisor and the review of the profiles have decided.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The flags are independent, because different tasks set them.
#[derive(Debug, Default)]
pub(crate) struct Duty {
    ready: AtomicBool,
    serving: AtomicBool,
    has_served: AtomicBool,
    foreign: AtomicBool,
    stopping: AtomicBool,
    paused: AtomicBool,
    lingering: AtomicBool,
    last_resort: AtomicBool,
}

impl Duty {
    pub(super) fn new(serving: bool, lingering: bool) -> Duty {
        Duty { serving: serving.into(), has_served: serving.into(), lingering: lingering.into(), ..Duty::default() }
    }

    /// Records that the application has its handlers.
    pub(crate) fn set_ready(&self) {
        self.ready.store(true, Relaxed);
    }

    pub(super) fn is_ready(&self) -> bool {
        self.ready.load(Relaxed)
    }

    pub(crate) fn set_serving(&self, serving: bool) {
        self.serving.store(serving, Relaxed);
        self.has_served.fetch_or(serving, Relaxed);
    }

    /// Stays true after the application has closed its server.
    pub(crate) fn has_served(&self) -> bool {
        self.has_served.load(Relaxed)
    }

    pub(super) fn is_serving(&self) -> bool {
        self.serving.load(Relaxed)
    }

    pub(crate) fn set_foreign(&self, foreign: bool) {
        self.foreign.store(foreign, Relaxed);
    }

    pub(super) fn is_foreign(&self) -> bool {
        self.foreign.load(Relaxed)
    }

    pub(super) fn set_lingering(&self, lingering: bool) {
        self.lingering.store(lingering, Relaxed);
    }

    pub(super) fn is_lingering(&self) -> bool {
        self.lingering.load(Relaxed)
    }

    /// Sets whether an old worker that is waiting for its clients to leave still gets new clients and HTTP requests. It
    /// must when the whole instance is stopping, because no newer process takes over.
    pub(crate) fn set_last_resort(&self, last_resort: bool) {
        self.last_resort.store(last_resort, Relaxed);
    }

    pub(super) fn is_last_resort(&self) -> bool {
        self.last_resort.load(Relaxed)
    }

    /// Keeps new connections away from the worker.
    pub(crate) fn set_stopping(&self) {
        self.stopping.store(true, Relaxed);
    }

    /// As [`Duty::set_stopping`], but for the supervisor, which can undo it. Returns whether that was a change.
    pub(crate) fn set_paused(&self, paused: bool) -> bool {
        self.paused.swap(paused, Relaxed) != paused
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.load(Relaxed)
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.load(Relaxed) || self.is_paused()
    }
}

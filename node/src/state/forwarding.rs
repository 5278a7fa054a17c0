//! Counts the requests and WebSockets that this node is forwarding to other nodes. A drain waits for them.

use std::sync::atomic::{AtomicUsize, Ordering};

/// What this node carries for sessions of other nodes now.
#[derive(Debug, Default)]
pub(crate) struct Carried {
    websockets: AtomicUsize,
    requests: AtomicUsize,
}

/// One thing that is carried, for as long as it lives.
pub(crate) struct Carrying<'a>(&'a AtomicUsize);

impl<'a> Carrying<'a> {
    fn one_of(all: &'a AtomicUsize) -> Carrying<'a> {
        all.fetch_add(1, Ordering::Relaxed);
        Carrying(all)
    }
}

impl Drop for Carrying<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Carried {
    /// WebSockets.
    pub(crate) fn websockets(&self) -> usize {
        self.websockets.load(Ordering::Relaxed)
    }

    /// Polls and POSTs.
    pub(crate) fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    /// Counts a WebSocket until the guard is dropped.
    pub(crate) fn websocket(&self) -> Carrying<'_> {
        Carrying::one_of(&self.websockets)
    }

    /// Counts a request until the guard is dropped.
    pub(crate) fn request(&self) -> Carrying<'_> {
        Carrying::one_of(&self.requests)
    }
}

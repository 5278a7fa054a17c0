//! Counts the requests and WebSockets that this node is forwarding to other nodes. A drain waits for them.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts the WebSockets and requests that this node is currently forwarding.
#[derive(Debug, Default)]
pub(crate) struct Carried {
    websockets: AtomicUsize,
    requests: AtomicUsize,
}

/// A guard that counts one forwarded WebSocket or request until it is dropped.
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
    /// The number of WebSockets being forwarded.
    pub(crate) fn websockets(&self) -> usize {
        self.websockets.load(Ordering::Relaxed)
    }

    /// The number of polls and POSTs being forwarded.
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

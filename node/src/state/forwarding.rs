//! Counts the requests and WebSockets that this node is forwarding to other nodes. A drain waits for them.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts the WebSockets and requests that this node is currently forwarding.
#[derive(Debug, Default)]
pub(crate) struct ForwardCounts {
    websockets: AtomicUsize,
    requests: AtomicUsize,
}

/// A guard that counts one forwarded WebSocket or request until it is dropped.
pub(crate) struct ForwardGuard<'a>(&'a AtomicUsize);

impl<'a> ForwardGuard<'a> {
    fn new(all: &'a AtomicUsize) -> ForwardGuard<'a> {
        all.fetch_add(1, Ordering::Relaxed);
        ForwardGuard(all)
    }
}

impl Drop for ForwardGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ForwardCounts {
    pub(crate) fn websockets(&self) -> usize {
        self.websockets.load(Ordering::Relaxed)
    }

    /// The number of polls and POSTs being forwarded.
    pub(crate) fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    /// Counts a WebSocket until the guard is dropped.
    pub(crate) fn websocket(&self) -> ForwardGuard<'_> {
        ForwardGuard::new(&self.websockets)
    }

    /// Counts a request until the guard is dropped.
    pub(crate) fn request(&self) -> ForwardGuard<'_> {
        ForwardGuard::new(&self.requests)
    }
}

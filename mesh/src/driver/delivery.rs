//! Passes events to the application's handler, and marks the end of each batch of them.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Notify;
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use crate::{Event, Handler, NodeId, Stream, inline::InlineTask};

/// The handler, shared by the driver and its tasks.
pub(super) struct Delivery<H> {
    handler: H,
    delivered: Notify,
}

impl<H: Handler> Delivery<H> {
    pub(super) fn new(handler: H) -> Delivery<H> {
        Delivery { handler, delivered: Notify::new() }
    }

    pub(super) fn handle(&self, event: Event) {
        self.handler.handle(event);
        self.delivered.notify_one();
    }

    pub(super) fn stream(&self, from: NodeId, head: Bytes, stream: Stream) {
        self.handler.stream(from, head, stream);
    }

    pub(super) fn ready(&self, lane: u8) -> impl Future<Output = ()> + Send {
        self.handler.ready(lane)
    }

    /// Calls [`Handler::flush`] after events, until the guard is dropped. As a task of its own, it runs after the tasks
    /// that are already ready, so one call covers all frames of a packet, in whichever lanes.
    pub(super) fn flush_batches(self: Arc<Self>, tracker: &TaskTracker) -> DropGuard {
        let flushing = InlineTask::new(Box::pin(async move {
            loop {
                self.delivered.notified().await;
                self.handler.flush();
            }
        }));
        let stop = CancellationToken::new();
        tracker.spawn(stop.clone().run_until_cancelled_owned(flushing));
        stop.drop_guard()
    }

    pub(super) fn flush(&self) {
        self.handler.flush();
    }
}

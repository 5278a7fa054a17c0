//! Passes events to the application's handler, and marks the end of each batch of them.

use tokio::sync::Notify;

use crate::{Event, Handler};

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

    pub(super) fn ready(&self, lane: u8) -> impl Future<Output = ()> + Send {
        self.handler.ready(lane)
    }

    /// Calls [`Handler::flush`] after events. Never completes. As a task of its own, it runs after the tasks that are
    /// already ready, so one call covers all frames of a packet, in whichever lanes.
    pub(super) async fn flush_batches(&self) {
        loop {
            self.delivered.notified().await;
            self.handler.flush();
        }
    }

    pub(super) fn flush(&self) {
        self.handler.flush();
    }
}

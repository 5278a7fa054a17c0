//! Responses to the requests of Socket.IO servers, on their way from any thread to the bridge's outbox.

use std::sync::Arc;

use bytes::Bytes;

use super::Bridge;
use crate::{
    logging::log_limit::warn_limited,
    metrics::{BridgeDrop, Metrics},
    runtime::mailbox::{self, Weigh},
};

/// The most bytes of queued responses, in the mailbox and in the outbox each. Further responses are dropped.
const BYTES_MAX: usize = 64 * 1024 * 1024;

pub(super) struct Response {
    channel: Arc<str>,
    body: Bytes,
}

impl Weigh for Response {
    fn weight(&self) -> usize {
        128 + self.body.len()
    }
}

/// Sends responses to the servers of one namespace.
pub(super) struct Responder {
    channel: Arc<str>,
    queue: mailbox::Sender<Response>,
    metrics: Arc<Metrics>,
}

impl Responder {
    /// Creates a responder, or returns `None` if servers expect no response from this node in this namespace.
    pub(super) fn new(bridge: &Bridge, namespace: &str) -> Option<Responder> {
        bridge.responds_in(namespace).then(|| Responder::on(bridge, &bridge.channels.response(namespace)))
    }

    pub(super) fn on(bridge: &Bridge, channel: &str) -> Responder {
        Responder { channel: channel.into(), queue: bridge.responses.clone(), metrics: bridge.context.metrics.clone() }
    }

    pub(super) fn send(&self, body: impl Into<Bytes>) {
        if self.queue.bytes() > BYTES_MAX {
            return note_dropped(&self.metrics);
        }
        self.queue.send(Response { channel: self.channel.clone(), body: body.into() });
    }
}

/// Moves responses to the outbox; never returns.
pub(super) async fn forward(bridge: &Bridge, mut responses: mailbox::Receiver<Response>) {
    loop {
        for Response { channel, body } in responses.recv().await {
            if bridge.outbox.borrow().urgent_bytes() > BYTES_MAX {
                note_dropped(&bridge.context.metrics);
            } else {
                bridge.publish_now(&channel, &body);
            }
        }
    }
}

fn note_dropped(metrics: &Metrics) {
    metrics.bridge_dropped.of(BridgeDrop::Queue).inc();
    warn_limited!("64 MiB of responses are waiting for bridge.redis.url; dropping a response");
}

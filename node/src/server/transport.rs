//! The two Engine.IO transports: long-polling requests and WebSockets.

mod backlog;
mod frames;
pub(crate) mod polling;
pub(crate) mod websocket;

use bytes::Bytes;
use http_body_util::Full;

use crate::{metrics::RejectReason, shard::context::Context, util::pressure::Level};

/// Bytes a second that whatever a client has begun to send must come with (`reliability.md` 4.4).
const RATE_MIN: f64 = 1_024.0;
/// An incomplete message of more than this many bytes is given up when memory is short.
const LARGE_UPLOAD_BYTES: usize = 2 << 20;
/// The limit that a message of more than `max` bytes is beyond: only who is in no namespace may say less than all.
fn beyond(max: usize, context: &Context) -> RejectReason {
    if max < context.settings().session.max_payload { RejectReason::ConnectBytes } else { RejectReason::Payload }
}

/// Whether an upload of which `received` bytes have arrived must be given up to free memory.
fn must_shed_upload(received: usize, context: &Context) -> bool {
    received > LARGE_UPLOAD_BYTES && context.pressure.level() >= Level::Polling
}

/// Body of every answer of the client port.
pub(crate) type Body = Full<Bytes>;

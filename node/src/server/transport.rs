//! The two Engine.IO transports: long-polling requests and WebSockets.

mod backlog;
mod frames;
mod inflate;
mod parser;
pub(crate) mod polling;
pub(crate) mod readers;
mod websocket;

use crate::{
    metrics::RejectReason,
    runtime::pressure::Level,
    shard::{context::Context, transport::pieces::Pieces},
};

/// The minimum rate, in bytes per second, at which a client must send the rest of a message that it has started.
const RATE_MIN: f64 = 1_024.0;
/// An incomplete message larger than this is aborted under memory pressure.
const LARGE_UPLOAD_BYTES: usize = 2 << 20;
/// The rejection reason for a message larger than `max`. A limit below `max_payload` applies only to clients that have
/// not connected to a namespace.
fn size_limit_reason(max: usize, context: &Context) -> RejectReason {
    if max < context.settings().session.max_payload { RejectReason::ConnectBytes } else { RejectReason::Payload }
}

/// Whether an upload of which `received` bytes have arrived must be aborted to free memory.
fn must_shed_upload(received: usize, context: &Context) -> bool {
    received > LARGE_UPLOAD_BYTES && context.pressure.level() >= Level::Polling
}

/// The body type of the node's own responses on the client port.
pub(crate) type Body = Pieces;

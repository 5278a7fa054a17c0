//! The limits on one connection's input: size, structure, deadlines and pace.
//!
//! Input waits for a rate limit, for room among the connection's pending reads, or for a slow handler.
//!
//! Invariant: a client within the limits notices nothing. Any other is delayed, or its connection is closed.

use std::time::{Duration, Instant};

use bytestring::ByteString;
use protocol::{
    engine::{Message, session::CloseReason},
    socketio::{DecodeError, JsonError, Packet},
};

use super::{Connection, client_limiter::Input};
use crate::{
    metrics::{PacketType, RejectReason},
    shard::{counters::Tally, env::Env, handler::Layer},
};

/// How soon input that waits for the handler, or for replies to earlier reads, is tried again.
pub(crate) const RETRY: Duration = Duration::from_millis(10);

/// Counts and decodes an Engine.IO message. Returns `None` while the packet's attachments are incomplete.
///
/// # Errors
/// The message is malformed or exceeds a limit, and the connection has to be closed for the returned reason.
pub(crate) fn decode(
    connection: &mut Connection,
    message: Message,
    env: &Env,
    tally: &mut Tally,
    now: Instant,
) -> Result<Option<Input>, CloseReason> {
    let limits = &env.settings.client_limits;
    connection.last_input = env.uptime_seconds(now);
    if connection.connecting_since.is_some() && !connection.limiter.count_unconnected(limits, message.len()) {
        tally.rejected.push(RejectReason::ConnectBytes);
        return Err(CloseReason::RateLimited);
    }
    if env.context.layer == Layer::EngineIo {
        return Ok(Some(Input::Raw(message)));
    }
    match connection.decoder.decode(message) {
        Ok(packet) => {
            if connection.decoder.is_assembling() {
                connection.limiter.expect_attachment(limits, now);
            } else {
                connection.limiter.end_assembly();
            }
            Ok(packet.map(Input::Packet))
        }
        Err(error) => {
            tracing::debug!(%error, "closing a connection that sent an invalid Socket.IO packet");
            tally.rejected.extend(exceeded_limit(error));
            env.context.metrics.packets_received.of(PacketType::Invalid).inc();
            Err(CloseReason::ParseError)
        }
    }
}

/// The limit that a packet exceeds, if that caused the decode error.
#[expect(clippy::wildcard_enum_match_arm, reason = "all other errors are malformed packets, not exceeded limits")]
fn exceeded_limit(error: DecodeError) -> Option<RejectReason> {
    match error {
        DecodeError::TooManyAttachments { .. } => Some(RejectReason::Attachments),
        DecodeError::Json(JsonError::TooDeep { .. }) => Some(RejectReason::JsonDepth),
        DecodeError::EventNameTooLong { .. } => Some(RejectReason::BadRequest),
        DecodeError::TooLarge { .. } => Some(RejectReason::Payload),
        _ => None,
    }
}

/// Charges input to the connection's rates if it may be processed now. Otherwise returns when to try again.
/// `many_reads` is set if further joins and reads have to wait for the replies to earlier ones.
/// `is_queue_full` returns whether the socket with this id can queue no more events for the handler.
pub(crate) fn charge(
    connection: &mut Connection,
    input: &Input,
    many_reads: bool,
    is_queue_full: impl Fn(&ByteString) -> bool,
    env: &Env,
    now: Instant,
) -> Result<(), Instant> {
    let limits = &env.settings.client_limits;
    if !many_reads && !limits.has_rates() {
        return Ok(());
    }
    let mut is_join = false;
    if let Input::Packet(Packet::Event { nsp, args, .. }) = input {
        let name = args.event_name().unwrap_or_default();
        let builtin = name.strip_prefix(env.context.names.builtin_prefix());
        is_join = builtin == Some("join");
        let handler_is_behind =
            limits.paces_messages() && connection.socket(nsp).is_some_and(|socket| is_queue_full(&socket.id));
        if handler_is_behind || (many_reads && matches!(builtin, Some("join" | "history" | "presence"))) {
            return Err(now + RETRY);
        }
    }
    connection.limiter.charge(limits, input, is_join, now)
}

/// Extends the deadlines for a client's pong, upgrade packet and missing attachments. Called when more of a long
/// message arrives or the node delays the client's input, since the client cannot meet them meanwhile.
pub(crate) fn extend_deadlines(connection: &mut Connection, env: &Env, now: Instant) {
    connection.session.handle_upload_progress(now);
    if connection.limiter.assemble_by().is_some() {
        connection.limiter.expect_attachment(&env.settings.client_limits, now);
    }
}

/// Clears a connection's backlog, and counts the discarded input as refused.
pub(crate) fn end_backlog(connection: &mut Connection, tally: &mut Tally) {
    let left = connection.limiter.clear_backlog();
    connection.apply_backpressure();
    tally.rejected.extend(std::iter::repeat_n(RejectReason::RateLimited, left));
}

//! What clients may not do, and what is given up when memory is short (`reliability.md` 4.4).
//!
//! Invariants: whoever is refused is told why by the answer he asked for, or by the close of his connection; a client that
//! keeps to the limits notices nothing; relief comes in small steps, so that it never takes more than it must.

mod pacing;

use std::{
    cmp::Reverse,
    rc::Rc,
    time::{Duration, Instant},
};

use mesh::wire::message::Refusal;
use protocol::{
    engine::session::CloseReason,
    sid::Sid,
    socketio::{DecodeError, JsonError},
};

use super::Gateway;
use crate::{
    metrics::RejectReason,
    shard::{handler::Refused, ws_writer::Line},
    util::{conn_key::ConnKey, pressure::Level},
};

/// How often something is given up while memory is short.
const RELIEVE_EVERY: Duration = Duration::from_millis(500);
/// The share of those concerned that is given up at once.
const RELIEF_SHARE: usize = 8;
/// Who is behind by less frees too little to be given up for it.
const BEHIND_MIN: usize = 16 * 1024;

/// The limit that a packet is beyond, if that is what is wrong with it.
#[expect(clippy::wildcard_enum_match_arm, reason = "all else is malformed, at any size")]
pub(super) fn broken_limit(error: DecodeError) -> Option<RejectReason> {
    match error {
        DecodeError::TooManyAttachments { .. } => Some(RejectReason::Attachments),
        DecodeError::Json(JsonError::TooDeep { .. }) => Some(RejectReason::JsonDepth),
        DecodeError::EventNameTooLong { .. } => Some(RejectReason::BadRequest),
        DecodeError::TooLarge { .. } => Some(RejectReason::Payload),
        _ => None,
    }
}

impl Gateway {
    /// Counts a message that came; `false` if it ended its connection.
    pub(super) fn heed(&mut self, key: ConnKey, bytes: usize, now: Instant) -> bool {
        let second = self.second(now);
        let Some(connection) = self.connections.get_mut(key) else { return false };
        connection.heard = second;
        if connection.connecting_since.is_none() || connection.conduct.count_unconnected(&self.settings.conduct, bytes)
        {
            return true;
        }
        self.tally.rejected.push(RejectReason::ConnectBytes);
        self.close(key, CloseReason::RateLimited, now);
        false
    }

    /// Whether what is said now has waited for too long to be done.
    pub(crate) fn set_late(&mut self, late: bool) {
        self.late = late;
    }

    /// Refuses what is said now if it has waited for too long.
    pub(crate) fn check_in_time(&self) -> Result<(), Refused> {
        if self.late { Err(Refusal::BUSY.into()) } else { Ok(()) }
    }

    /// Bytes that a body of this session may have.
    pub(super) fn body_max(&self, sid: &Sid) -> usize {
        self.sids.get(sid).map_or(self.settings.session.max_payload, |key| self.message_max(*key))
    }

    /// Bytes that the next message of a connection may have.
    pub(crate) fn message_max(&self, key: ConnKey) -> usize {
        let max = self.settings.session.max_payload;
        let connected = self.connections.get(key).is_none_or(|connection| connection.connecting_since.is_none());
        if connected { max } else { max.min(self.settings.config.limits.connect_bytes.bytes()) }
    }

    /// A client took nothing for as long as it may.
    pub(crate) fn handle_stalled(&mut self, key: ConnKey, line: &Rc<Line>, now: Instant) {
        if self.connections.get(key).and_then(|connection| connection.wire.as_ref()).is_some_and(|wire| wire.is(line)) {
            self.close(key, CloseReason::SlowConsumer, now);
        }
    }

    /// Seconds of this shard's life.
    pub(super) fn second(&self, now: Instant) -> u32 {
        u32::try_from(now.saturating_duration_since(self.started).as_secs()).unwrap_or(u32::MAX)
    }

    /// Notes whether attachments are missing after what just came.
    pub(super) fn note_assembly(&mut self, key: ConnKey, now: Instant) {
        let Some(connection) = self.connections.get_mut(key) else { return };
        if connection.decoder.is_assembling() {
            connection.conduct.expect_attachment(&self.settings.conduct, now);
        } else {
            connection.conduct.end_assembly();
        }
    }

    /// More of a long message has arrived, or the node is delaying the client's input: extends the deadlines of everything
    /// that the client can only send afterwards.
    pub(super) fn note_upload(&mut self, key: ConnKey, now: Instant) {
        let Some(connection) = self.connections.get_mut(key) else { return };
        connection.session.handle_upload_progress(now);
        if connection.conduct.assemble_by().is_some() {
            connection.conduct.expect_attachment(&self.settings.conduct, now);
        }
    }

    /// More of a long WebSocket message has arrived. It does not count on a WebSocket that is only probing.
    pub(crate) fn handle_websocket_progress(&mut self, key: ConnKey, now: Instant) {
        if self.connections.get(key).is_some_and(|connection| !connection.polls()) {
            self.note_upload(key, now);
        }
    }

    /// Closes a connection whose message did not get on. Whether it was so.
    pub(super) fn give_up_assembly(&mut self, key: ConnKey, now: Instant) -> bool {
        let late = |by: Instant| by <= now;
        let overdue =
            self.connections.get(key).and_then(|connection| connection.conduct.assemble_by()).is_some_and(late);
        if overdue {
            self.tally.rejected.push(RejectReason::Assembly);
            self.close(key, CloseReason::ParseError, now);
        }
        overdue
    }

    /// Gives up a share of what the level of memory pressure asks for.
    pub(super) fn relieve(&mut self, now: Instant) {
        let level = self.context.pressure.level();
        if level < Level::Polling || self.relieved.is_some_and(|at| now.saturating_duration_since(at) < RELIEVE_EVERY) {
            return;
        }
        self.relieved = Some(now);
        let mut polling = Vec::new();
        let mut behind = Vec::new();
        for (key, connection) in self.connections.iter() {
            match &connection.wire {
                _ if connection.polls() => polling.push((connection.heard, key)),
                Some(wire) if wire.behind() >= BEHIND_MIN => behind.push((Reverse(wire.behind()), key)),
                Some(_) | None => {}
            }
        }
        self.give_up(polling, CloseReason::Overloaded, now);
        if level >= Level::Laggards {
            self.give_up(behind, CloseReason::SlowConsumer, now);
        }
    }

    /// Closes the first of them.
    fn give_up<T: Ord>(&mut self, mut candidates: Vec<(T, ConnKey)>, reason: CloseReason, now: Instant) {
        let share = candidates.len().div_ceil(RELIEF_SHARE);
        if share == 0 {
            return;
        }
        candidates.select_nth_unstable_by(share - 1, |(a, _), (b, _)| a.cmp(b));
        for (_, key) in candidates.drain(..share) {
            self.tally.rejected.push(RejectReason::Memory);
            self.close(key, reason, now);
        }
    }

    /// Why memory is too short for a message, if it is.
    pub(super) fn shortage(&self, volatile: bool) -> Option<Refused> {
        let level = self.context.pressure.level();
        let short = level >= Level::Publishes || (volatile && level >= Level::Volatile);
        short.then(|| Refusal::BUSY.into())
    }
}

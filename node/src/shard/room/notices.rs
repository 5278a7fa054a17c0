//! Queues presence notices in their room's logs, and holds them back in large rooms so that several share one write.
//!
//! Invariants:
//! - A notice takes its place among the room's messages at once. Only its write is delayed, so the next message of the
//!   room, or a reply that must follow the notice, takes it along.
//! - The delay grows with the number of recipients. A steady stream of joins therefore costs a bounded number of writes
//!   per second, however large the room is.

use std::time::{Duration, Instant};

use bytes::Bytes;
use protocol::socketio::TranscodeError;

use super::{QueuedMessage, RoomId, Rooms, StreamId};

/// Up to this many recipients on one shard, notices are written at the end of the turn.
const UNDELAYED_MEMBERS: usize = 64;
/// The delay per recipient, about ten times the duration of a write.
const DELAY_PER_MEMBER: Duration = Duration::from_micros(50);
const DELAY_MAX: Duration = Duration::from_millis(250);

impl Rooms {
    /// Queues a presence notice for the members that joined with presence.
    ///
    /// # Errors
    /// The notice cannot be transcoded for another parser. Members with the other parsers still get it.
    pub(crate) fn append_notice(&mut self, id: RoomId, payload: &Bytes, now: Instant) -> Result<(), TranscodeError> {
        let Some(room) = self.rooms.get_mut(id.index()) else { return Ok(()) };
        let (mut recipients, mut result) = (0, Ok(()));
        if let Some(recoverable) = &mut room.recoverable {
            recipients += recoverable.keys().len();
            recoverable.push(QueuedMessage { payload: payload.clone(), is_presence: true, ..QueuedMessage::default() });
        }
        for (encoding, stream) in room.streams.iter_mut().filter(|(encoding, _)| encoding.presence) {
            recipients += stream.members().len();
            result = result.and(encoding.with_encoded(payload, &self.deflater, |bytes| stream.append_notice(bytes)));
        }
        if recipients <= UNDELAYED_MEMBERS {
            self.mark_due(id);
        } else if room.notices_due.is_none() {
            let delay = DELAY_PER_MEMBER.saturating_mul(u32::try_from(recipients).unwrap_or(u32::MAX)).min(DELAY_MAX);
            self.held.insert((*room.notices_due.insert(now + delay), id));
        }
        result
    }

    /// When `release_notices` must be called next.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.held.first().map(|(at, _)| *at)
    }

    /// Queues the rooms whose notices have been held long enough to be served.
    pub(crate) fn release_notices(&mut self, now: Instant) {
        while self.poll_timeout().is_some_and(|at| at <= now)
            && let Some((_, id)) = self.held.pop_first()
        {
            if let Some(room) = self.get_mut(id) {
                room.notices_due = None;
            }
            self.mark_due(id);
        }
    }

    fn mark_due(&mut self, id: RoomId) {
        let Some(room) = self.rooms.get_mut(id.index()) else { return };
        if room.recoverable.as_mut().is_some_and(|recoverable| recoverable.mark_due()) {
            self.dirty_recoverable.push(id);
        }
        for (encoding, stream) in &mut room.streams {
            if stream.mark_due() {
                self.behind.push_back(StreamId { room: id, encoding: *encoding });
            }
        }
    }
}

//! A room's output, stored once for all members with the same encoding, and each member's position in it.
//!
//! Invariants:
//! - A stream holds WebSocket frames in its members' encoding, in room order.
//! - Members are served in rounds, and each gets everything since it was last served. A frame appended during a round
//!   reaches the remaining members in that round, and the others in the next.
//! - After a round that brings every member up to date, the direction reverses: the sockets written last are still in
//!   the CPU cache, and no member is always last. Otherwise the direction stays, so that no member waits two rounds.
//! - A new member starts at the end of the stream, and gets no earlier frames.

use std::ops::Range;

use bytes::Bytes;
use bytestring::ByteString;
use indexmap::{IndexMap, map::Entry};
use mesh::slot::{Position, Want};
use protocol::{
    engine::burst_allowance,
    socketio::{Parser, TranscodeError, transcode},
};
use serde::{Deserialize, Serialize};
use thin_vec::ThinVec;

use super::{Log, RoomId};
use crate::{
    formats::conn_key::ConnKey,
    shard::transport::deflate::{Deflater, Window},
};

/// Up to this many members, a linear search beats a hash lookup: delivery reads the entries anyway, while the hash
/// index is not in the CPU cache.
const FEW_MEMBERS: usize = 16;

/// The options with which a socket joined a room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct JoinOptions {
    /// The socket is listed in the room's presence, and receives presence notices.
    pub(crate) present: bool,
    /// The client requested the join, rather than the handler.
    pub(crate) asked: bool,
    /// Each event is preceded by a `room:position` notice.
    pub(crate) positions: bool,
}

/// The parameters of a request to join a room.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JoinParams {
    pub(crate) want: Want,
    /// The history is sent as events instead of in the reply.
    pub(crate) replay: bool,
    pub(crate) options: JoinOptions,
}

impl JoinParams {
    /// A join that the server initiates, without history or presence.
    pub(crate) const PLAIN: JoinParams = JoinParams {
        want: Want::Nothing,
        replay: false,
        options: JoinOptions { present: false, asked: false, positions: false },
    };
}

/// The wire format of a member. Members with the same encoding receive identical bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Encoding {
    pub(crate) parser: Parser,
    /// Each event is preceded by a `room:position` notice.
    pub(crate) positions: bool,
    /// Large messages are compressed with this window.
    pub(crate) window: Option<Window>,
    /// The member receives the room's presence notices.
    pub(crate) presence: bool,
}

impl Encoding {
    /// Adds the options of an earlier join, which a member keeps until it leaves. It keeps its window too: a
    /// connection that has lost its WebSocket has none, but stays in its compressed stream.
    pub(super) fn with_options_of(self, earlier: Encoding) -> Encoding {
        Encoding {
            positions: self.positions || earlier.positions,
            presence: self.presence || earlier.presence,
            window: self.window.or(earlier.window),
            ..self
        }
    }

    /// Passes frames of the default parser to `take`, transcoded and compressed as this encoding requires.
    pub(super) fn with_encoded(
        self,
        json: &Bytes,
        deflater: &Deflater,
        take: impl FnOnce(&[u8]),
    ) -> Result<(), TranscodeError> {
        let bytes = match self.parser {
            Parser::Json => json,
            Parser::MsgPack | Parser::Old => &transcode(json, self.parser)?,
        };
        let compressed = self.window.and_then(|window| deflater.compress_frames(bytes, window, 0));
        take(compressed.as_deref().unwrap_or(bytes));
        Ok(())
    }
}

impl From<Parser> for Encoding {
    fn from(parser: Parser) -> Encoding {
        Encoding { parser, ..Encoding::default() }
    }
}

/// Identifies the stream of one room for one encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct StreamId {
    pub(crate) room: RoomId,
    pub(crate) encoding: Encoding,
}

/// A byte range of a log that the sockets and rooms in `except` must not receive.
#[derive(Debug)]
pub(crate) struct Skip {
    pub(crate) except: Vec<ByteString>,
    pub(crate) bytes: Range<u64>,
}

/// How a frame is delivered to a room's members.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DeliveryOptions<'a> {
    /// The message's position in the room, or `None` if it is unordered.
    pub(crate) at: Option<Position>,
    /// For a worker's message, the worker's key in recovery tokens and the message's position there.
    pub(crate) source: Option<(u64, u64)>,
    /// The socket ids and rooms that must not receive the frame.
    pub(crate) except: &'a [ByteString],
    /// Whether the frame is dropped for a member whose queue is full.
    pub(crate) volatile: bool,
}

/// The members of a room that share one encoding, and the log that they are served from.
#[derive(Debug, Default)]
pub(crate) struct Stream {
    /// Each member, with the log position up to which its bytes were written or queued in its backlog.
    members: IndexMap<ConnKey, u64>,
    /// How far the current delivery pass is in `members`. Those from this index on are still to be served, or those
    /// before it if `backwards`.
    round_index: usize,
    backwards: bool,
    /// All members have been served up to this position.
    given: u64,
    /// The members must be served up to this position without delay. Only held presence notices follow it.
    due: u64,
    /// The position after the newest presence notice.
    notices_end: u64,
    log: Log,
    skips: ThinVec<Skip>,
    /// The byte ranges of the volatile frames in the log.
    volatile: ThinVec<Range<u64>>,
    /// The number of frames appended since the last call to `lend`, for the delivery metric.
    frames: u64,
    cursors: usize,
    /// The largest message since the log was last empty.
    largest: usize,
    /// Whether the stream is in the queue of streams to serve.
    queued: bool,
}

impl Stream {
    pub(super) fn members(&self) -> impl ExactSizeIterator<Item = &ConnKey> {
        self.members.keys()
    }

    pub(crate) fn contains(&self, member: &ConnKey) -> bool {
        if self.members.len() <= FEW_MEMBERS {
            return self.members().any(|other| other == member);
        }
        self.members.contains_key(member)
    }

    /// Whether the stream has no members, and no lagging client still reads its log.
    pub(super) fn is_unused(&self) -> bool {
        self.members.is_empty() && self.cursors == 0
    }

    /// Adds a member, and returns whether it is new.
    pub(super) fn insert(&mut self, member: ConnKey) -> bool {
        // The room of a user seldom has a second member.
        self.members.reserve_exact(usize::from(self.members.is_empty()));
        let Entry::Vacant(place) = self.members.entry(member) else { return false };
        place.insert(self.log.end());
        true
    }

    /// Removes a member, and returns whether it was one. It does not get the frames still pending for it.
    pub(super) fn remove(&mut self, member: &ConnKey) -> bool {
        self.members.swap_remove(member).is_some()
    }

    /// Appends a frame. Returns whether the caller must queue the stream to be served.
    pub(super) fn append(&mut self, payload: &[u8], delivery: DeliveryOptions<'_>) -> bool {
        self.push(payload, delivery);
        self.mark_due()
    }

    /// Appends a presence notice if there are members. It is not delivered by itself before `mark_due`.
    pub(super) fn append_notice(&mut self, payload: &[u8]) {
        if !self.members.is_empty() {
            self.push(payload, DeliveryOptions::default());
            self.notices_end = self.log.end();
        }
    }

    /// Makes the whole log due. Returns whether the caller must queue the stream to be served.
    pub(super) fn mark_due(&mut self) -> bool {
        self.due = self.log.end();
        self.given < self.due && !std::mem::replace(&mut self.queued, true)
    }

    /// Whether a member has not been sent all presence notices.
    pub(crate) fn has_pending_notices(&self) -> bool {
        self.given < self.notices_end
    }

    fn push(&mut self, payload: &[u8], DeliveryOptions { except, volatile, .. }: DeliveryOptions<'_>) {
        let from = self.log.end();
        self.largest = payload.len().max(if self.log.is_empty() { 0 } else { self.largest });
        self.log.append(payload);
        self.frames += 1;
        if !except.is_empty() {
            self.skips.push(Skip { except: except.to_vec(), bytes: from..self.log.end() });
        }
        if volatile {
            self.volatile.push(from..self.log.end());
        }
    }

    /// The number of bytes that at least one member has not been sent.
    pub(super) fn pending_bytes(&self) -> u64 {
        self.log.end() - self.given
    }

    /// Whether the log holds frames that this member has not been given.
    pub(super) fn holds_for(&self, member: &ConnKey) -> bool {
        self.given < self.log.end() && self.members.get(member).is_some_and(|given| *given < self.log.end())
    }

    /// The ranges of the log that some members must not receive.
    pub(crate) fn skips(&self) -> &[Skip] {
        &self.skips
    }

    /// The ranges of the log that a member with a full queue skips.
    pub(crate) fn volatile(&self) -> &[Range<u64>] {
        &self.volatile
    }

    /// As [`Log::front`].
    pub(super) fn read(&self, range: Range<u64>) -> Option<&[u8]> {
        self.log.front(range)
    }

    pub(super) fn log_mut(&mut self) -> &mut Log {
        &mut self.log
    }

    /// Moves the log out for a delivery, until `give_back`. Also returns the deliveries to count: new frames times
    /// members.
    pub(super) fn lend(&mut self) -> (Log, u64) {
        (std::mem::take(&mut self.log), std::mem::take(&mut self.frames) * self.members.len() as u64)
    }

    /// Advances the next member of the current pass to log position `end`, and returns it with its previous position.
    /// Skips members that are up to date. `None` means that the pass is over.
    pub(super) fn next(&mut self, end: u64) -> Option<(ConnKey, u64)> {
        loop {
            let at = if self.backwards {
                self.round_index.min(self.members.len()).checked_sub(1)?
            } else {
                self.round_index
            };
            let (member, given) = self.members.get_index_mut(at)?;
            self.round_index = if self.backwards { at } else { at + 1 };
            let from = std::mem::replace(given, end);
            if from < end {
                return Some((*member, from));
            }
        }
    }

    /// Marks one member as served, and returns its previous position if it was behind `end`.
    pub(super) fn take(&mut self, member: &ConnKey, end: u64) -> Option<u64> {
        let given = self.members.get_mut(member)?;
        let from = std::mem::replace(given, end);
        (from < end).then_some(from)
    }

    /// Puts back the log taken with `lend`, and registers the cursors that lagging clients now hold into it.
    pub(super) fn give_back(&mut self, log: Log, new_cursors: usize) {
        self.log = log;
        self.cursors += new_cursors;
    }

    /// Ends a delivery pass over the members, and discards the bytes that are no longer needed. A client that lags by
    /// more than twice `log_bytes_max`, plus the allowance for large messages, may lose its bytes.
    pub(super) fn end_round(&mut self, log_bytes_max: usize) {
        let log_bytes_max = log_bytes_max + burst_allowance(self.largest);
        let end = self.log.end();
        self.given = self.members.values().copied().min().unwrap_or(end);
        self.backwards ^= self.given == end;
        self.round_index = if self.backwards { usize::MAX } else { 0 };
        self.skips.retain(|skip| skip.bytes.start >= self.given);
        self.volatile.retain(|bytes| bytes.start >= self.given);
        if self.cursors == 0 {
            self.log.discard_before(self.given);
        } else {
            self.log.set_aside_before(self.given, 2 * log_bytes_max);
        }
    }

    /// Releases a lagging client's cursor into the log. After the last one, discards the bytes that every member has
    /// been sent.
    pub(super) fn release(&mut self) {
        self.cursors = self.cursors.saturating_sub(1);
        if self.cursors == 0 {
            self.log.discard_before(self.given);
        }
    }

    /// Called after the stream was dequeued. Returns whether it must be queued again.
    pub(super) fn requeue(&mut self) -> bool {
        self.queued = self.given < self.due;
        self.queued
    }
}

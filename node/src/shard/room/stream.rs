//! What a room says, once for all members that get the same bytes, and how far each was given it.
//!
//! Invariants:
//! - a stream's bytes are frames as its members' clients read them, in the order of the room;
//! - members are served in rounds, and each is given all that was said since its last time: what comes while a round is
//!   under way reaches those who are still to come at once, and the others in the next;
//! - a round that leaves nobody behind is followed by one in the other direction: the sockets that were written to last are still
//!   in the processor's cache, and nobody is always last. Otherwise the direction stays, so that nobody waits two rounds;
//! - a new member is as far as the stream is: it is given nothing of before.

use std::ops::Range;

use bytes::Bytes;
use bytestring::ByteString;
use indexmap::{IndexMap, map::Entry};
use mesh::slot::Stamp;
use protocol::{engine::burst_allowance, socketio::Parser};
use serde::{Deserialize, Serialize};

use super::RoomId;
use crate::util::conn_key::ConnKey;

/// Capacity that a log keeps while everybody has everything.
const BYTES_KEPT: usize = 16 * 1024;

/// So many are looked through instead of up: a round reads them anyway, and their index is out of the processor's cache.
const FEW_MEMBERS: usize = 16;

/// How a socket is in a room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Manner {
    /// It shows itself there, and is told who else does.
    pub(crate) present: bool,
    /// Its client asked for it.
    pub(crate) asked: bool,
    /// Each of its events has its position in front of it.
    pub(crate) positions: bool,
}

/// How members are written to: those of one form get the same bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Form {
    pub(crate) parser: Parser,
    /// Each event has its position in front of it.
    pub(crate) positions: bool,
}

impl From<Parser> for Form {
    fn from(parser: Parser) -> Form {
        Form { parser, positions: false }
    }
}

/// What a room says to those of its members that have one form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StreamId {
    pub(crate) room: RoomId,
    pub(crate) form: Form,
}

/// Part of a log that some names must not get.
#[derive(Debug)]
pub(crate) struct Skip {
    pub(crate) except: Vec<ByteString>,
    pub(crate) bytes: Range<u64>,
}

/// Members whose events end with how far each has got, and what they are told this turn.
#[derive(Debug, Default)]
pub(super) struct Marked {
    /// Each with whether its events have their position in front of them.
    pub(super) members: IndexMap<ConnKey, bool>,
    pub(super) turn: Vec<Spoken>,
}

/// How a frame is said.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Saying<'a> {
    /// Its place in the room; `None` = it has none.
    pub(crate) at: Option<Stamp>,
    /// Names that must not get it.
    pub(crate) except: &'a [ByteString],
    /// A member whose queue is full misses it (`mesh.md` (i)).
    pub(crate) volatile: bool,
}

/// What marked members get at the end of this turn.
#[derive(Clone, Debug)]
pub(crate) struct Spoken {
    /// Its place in the room; `None` = it has none.
    pub(crate) at: Option<Stamp>,
    pub(crate) payload: Bytes,
    /// Names that must not get it.
    pub(crate) except: Vec<ByteString>,
    /// As [`Saying::volatile`].
    pub(crate) volatile: bool,
}

/// Bytes that somebody has not been given yet; positions count all that the stream ever said.
#[derive(Debug, Default)]
pub(crate) struct Log {
    start: u64,
    bytes: Vec<u8>,
}

impl Log {
    /// The position behind the last byte.
    pub(crate) fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    /// The bytes of this stretch; `None` if the log no longer goes back that far.
    pub(crate) fn get(&self, stretch: Range<u64>) -> Option<&[u8]> {
        let at = |position: u64| usize::try_from(position.checked_sub(self.start)?).ok();
        self.bytes.get(at(stretch.start)?..at(stretch.end)?)
    }

    fn forget_before(&mut self, position: u64) {
        let gone = usize::try_from(position.saturating_sub(self.start)).unwrap_or(usize::MAX).min(self.bytes.len());
        self.bytes.drain(..gone);
        self.start += gone as u64;
        if self.bytes.is_empty() {
            self.bytes.shrink_to(BYTES_KEPT);
        }
    }
}

/// One stream of a room.
#[derive(Debug, Default)]
pub(crate) struct Stream {
    /// Each with the position up to which it was given everything, by a write or by a cursor.
    members: IndexMap<ConnKey, u64>,
    /// Where the round is: members from here on are still to come, or those before it if it goes `backwards`.
    hand: usize,
    backwards: bool,
    /// Everybody was given everything up to here.
    given: u64,
    log: Log,
    skips: Vec<Skip>,
    /// The frames of the log that a member may miss.
    volatile: Vec<Range<u64>>,
    /// Frames that no member was given yet.
    frames: u64,
    pub(super) cursors: usize,
    /// The largest message since the log was last empty.
    largest: usize,
    /// It waits to be served.
    queued: bool,
}

impl Stream {
    /// Its members.
    pub(super) fn members(&self) -> impl Iterator<Item = &ConnKey> {
        self.members.keys()
    }

    /// Whether a connection is among them.
    pub(crate) fn contains(&self, member: &ConnKey) -> bool {
        if self.members.len() <= FEW_MEMBERS {
            return self.members().any(|other| other == member);
        }
        self.members.contains_key(member)
    }

    /// Whether nobody reads it.
    pub(super) fn is_unused(&self) -> bool {
        self.members.is_empty() && self.cursors == 0
    }

    /// Takes in a member; whether it is new.
    pub(super) fn insert(&mut self, member: ConnKey) -> bool {
        let Entry::Vacant(place) = self.members.entry(member) else { return false };
        place.insert(self.log.end());
        true
    }

    /// Lets a member go; whether it was in. What it was not given yet is lost to it.
    pub(super) fn remove(&mut self, member: &ConnKey) -> bool {
        self.members.swap_remove(member).is_some()
    }

    /// Adds a frame if there are members; whether the stream has to be queued to be served.
    pub(super) fn say(&mut self, payload: &[u8], Saying { except, volatile, .. }: Saying<'_>) -> bool {
        if self.members.is_empty() {
            return false;
        }
        let from = self.log.end();
        self.largest = payload.len().max(if self.log.bytes.is_empty() { 0 } else { self.largest });
        self.log.bytes.extend_from_slice(payload);
        self.frames += 1;
        if !except.is_empty() {
            self.skips.push(Skip { except: except.to_vec(), bytes: from..self.log.end() });
        }
        if volatile {
            self.volatile.push(from..self.log.end());
        }
        !std::mem::replace(&mut self.queued, true)
    }

    /// Bytes that some member was not given.
    pub(super) fn waits_with(&self) -> u64 {
        self.log.end() - self.given
    }

    /// What some members must not get.
    pub(crate) fn skips(&self) -> &[Skip] {
        &self.skips
    }

    /// What a member whose queue is full does not get.
    pub(crate) fn volatile(&self) -> &[Range<u64>] {
        &self.volatile
    }

    /// The bytes of this stretch, for a cursor.
    pub(super) fn read(&self, stretch: Range<u64>) -> Option<&[u8]> {
        self.log.get(stretch)
    }

    /// Lends its log for members to be served from, and how many deliveries nobody has counted yet.
    pub(super) fn lend(&mut self) -> (Log, u64) {
        (std::mem::take(&mut self.log), std::mem::take(&mut self.frames) * self.members.len() as u64)
    }

    /// The next member of the round that is not as far as `end`, and how far it is; it counts as served. `None` ends the round.
    pub(super) fn next(&mut self, end: u64) -> Option<(ConnKey, u64)> {
        loop {
            let at = if self.backwards { self.hand.min(self.members.len()).checked_sub(1)? } else { self.hand };
            let (member, given) = self.members.get_index_mut(at)?;
            self.hand = if self.backwards { at } else { at + 1 };
            let from = std::mem::replace(given, end);
            if from < end {
                return Some((*member, from));
            }
        }
    }

    /// How far one member is if that is not as far as `end`; it counts as served.
    pub(super) fn take(&mut self, member: &ConnKey, end: u64) -> Option<u64> {
        let given = self.members.get_mut(member)?;
        let from = std::mem::replace(given, end);
        (from < end).then_some(from)
    }

    /// Takes the log back, which so many new cursors need.
    pub(super) fn give_back(&mut self, log: Log, new_cursors: usize) {
        self.log = log;
        self.cursors += new_cursors;
    }

    /// Begins the next round, and forgets what nobody needs; a cursor further behind than `log_bytes_max`, plus the
    /// allowance for large messages, may lose its bytes.
    pub(super) fn end_round(&mut self, log_bytes_max: usize) {
        let log_bytes_max = log_bytes_max + burst_allowance(self.largest);
        let end = self.log.end();
        self.given = self.members.values().copied().min().unwrap_or(end);
        self.backwards ^= self.given == end;
        self.hand = if self.backwards { usize::MAX } else { 0 };
        self.skips.retain(|skip| skip.bytes.start >= self.given);
        self.volatile.retain(|bytes| bytes.start >= self.given);
        if self.cursors == 0 {
            self.log.forget_before(self.given);
        } else if self.log.bytes.len() > 2 * log_bytes_max {
            // In lumps: moving the rest down costs as much as it frees.
            self.log.forget_before(self.given.min(end - log_bytes_max as u64));
        }
    }

    /// One cursor less.
    pub(super) fn release(&mut self) {
        self.cursors = self.cursors.saturating_sub(1);
        if self.cursors == 0 {
            self.log.forget_before(self.given);
        }
    }

    /// It was taken from the queue; whether it has to go back.
    pub(super) fn requeue(&mut self) -> bool {
        self.queued = self.waits_with() > 0;
        self.queued
    }
}

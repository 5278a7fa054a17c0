//! Pace: a slot gives a lane no more than the lane carries away, and a hot slot leaves space for quiet ones (`mesh.md` 3 i, j).
//!
//! What does not fit waits where it is anyway and has a bound: stamped frames in the owner's tail, publishes at their origin. So their
//! publishers are answered later, or `overloaded`, where a full lane would lose frames of every room in it.
//!
//! Invariants: waiting changes when something is sent, never what or in which order within a slot; slots that wait take turns;
//! one node stops no room for the others: a lane that stays long for [`PATIENCE`] is not waited for, nor any beyond [`AGE_MAX_MS`].
//! Then it overflows, and that node fetches what it missed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use crate::{LANE_SOFT_BYTES, LANE_SPARE_BYTES, LANES, NodeId, slot::log::Book};

/// A slot is hot while more than this of it waits.
const HOT_BYTES: usize = 64 * 1024;
/// A lane that holds this much is long: it takes nothing of a hot slot, and still has space to spare for what is volatile.
const LONG_BYTES: usize = LANE_SPARE_BYTES / 2;
/// And from here on nothing of any slot. The other half is for the last frame taken and for what never waits: answers, presence.
const MOST_BYTES: usize = LANE_SOFT_BYTES / 2;
/// How long a lane may be long without a break.
const PATIENCE: Duration = Duration::from_secs(1);
/// A frame of this age waits for no lane: a node that trickles must not keep a room until its publishers give up (`Limits::patience`).
const AGE_MAX_MS: u64 = 3_000;
/// How soon lanes are looked at again while a slot waits.
const LOOK: Duration = Duration::from_millis(1);

/// What is known of the lanes, and who waits for them.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// Lanes that are not known to be empty.
    lanes: BTreeMap<(NodeId, u8), Backlog>,
    /// Slots that wait, each with the last look at which it got something out.
    waiting: BTreeMap<u16, u64>,
    looks: u64,
    look_at: Option<Instant>,
    /// Peers that must be told that frames for them were dropped, and in which lane.
    resync: BTreeSet<(NodeId, u8)>,
}

#[derive(Debug, Default)]
struct Backlog {
    /// What it held at the last look, of all shards, and what this one gave it since.
    bytes: usize,
    long_since: Option<Instant>,
    given_up: bool,
}

impl Pace {
    /// The lane was given so many bytes.
    pub(crate) fn note(&mut self, node: NodeId, lane: u8, bytes: usize) {
        self.lanes.entry((node, lane)).or_default().bytes += bytes;
    }

    /// Bytes that the lane to `node` takes of a slot of which `waiting` bytes wait. A frame fits if that is any.
    pub(crate) fn space(&self, node: NodeId, slot: u16, waiting: usize) -> usize {
        let most = if waiting > HOT_BYTES { LONG_BYTES } else { MOST_BYTES };
        match self.lanes.get(&(node, lane_of(slot))) {
            Some(backlog) if backlog.given_up => usize::MAX,
            Some(backlog) => most.saturating_sub(backlog.bytes),
            None => most,
        }
    }

    /// Whether the lane to `node` takes a frame that must not be dropped, however long the lane has been full.
    pub(crate) fn has_room(&self, node: NodeId, slot: u16) -> bool {
        self.lanes.get(&(node, lane_of(slot))).is_none_or(|backlog| backlog.bytes < MOST_BYTES)
    }

    /// Something of the slot found no space.
    pub(crate) fn wait(&mut self, slot: u16) {
        self.waiting.entry(slot).or_insert(self.looks);
    }

    /// When a turn has to end with another look.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.look_at
    }

    /// Whether the first frame of the tail is one up to `upto`, and every node that wants it has space for it or had its time.
    pub(crate) fn may_show(&mut self, number: u16, book: &Book, upto: u64, now_ms: u64) -> bool {
        let Some(next) = book.tail.front().filter(|next| next.frame.n <= upto) else { return false };
        let mut nodes = book.rooms.get(&next.frame.room).into_iter().flat_map(|room| &room.nodes);
        let fits = nodes.all(|node| self.space(*node, number, book.tail_bytes()) > 0);
        let may = fits || now_ms.saturating_sub(next.frame.time_ms) >= AGE_MAX_MS;
        if !may {
            self.wait(number);
        }
        may
    }

    /// Measures the lanes, and takes the waiting slots in the order of their turns, each with the round in which it last sent.
    pub(crate) fn begin_round(&mut self, queued: impl Fn(NodeId, u8) -> usize, now: Instant) -> Vec<(u16, u64)> {
        self.lanes.retain(|(node, lane), backlog| {
            backlog.bytes = queued(*node, *lane);
            backlog.long_since = (backlog.bytes >= LONG_BYTES).then(|| backlog.long_since.unwrap_or(now));
            backlog.given_up = backlog.long_since.is_some_and(|since| since + PATIENCE <= now);
            backlog.bytes > 0
        });
        self.looks += 1;
        let mut turns: Vec<(u16, u64)> = std::mem::take(&mut self.waiting).into_iter().collect();
        turns.sort_by_key(|(_, served)| *served);
        turns
    }

    /// A slot that could send nothing in this round keeps its place in the queue.
    pub(crate) fn keep_turn(&mut self, slot: u16, served: u64) {
        self.waiting.entry(slot).and_modify(|look| *look = served);
    }

    /// Schedules another round if slots are still waiting.
    pub(crate) fn end_round(&mut self, now: Instant) {
        self.look_at = (!self.waiting.is_empty()).then(|| now + LOOK);
    }

    /// The number of slots that wait for space.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Records that the lane overflowed and dropped a frame.
    pub(crate) fn note_overflow(&mut self, node: NodeId, lane: u8) {
        self.resync.insert((node, lane));
    }

    /// Forgets the overflows towards `node`. A new link resynchronizes everything anyway.
    pub(crate) fn forget_overflows(&mut self, node: NodeId) {
        self.resync.retain(|(have, _)| *have != node);
    }

    /// Takes the lanes that overflowed since the last call.
    pub(crate) fn take_overflows(&mut self) -> BTreeSet<(NodeId, u8)> {
        std::mem::take(&mut self.resync)
    }
}

/// The lane of a slot's frames.
pub(crate) fn lane_of(slot: u16) -> u8 {
    u8::try_from(slot % u16::from(LANES)).unwrap_or(0)
}

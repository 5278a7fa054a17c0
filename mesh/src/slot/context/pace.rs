//! Backpressure from lanes: a slot sends no faster than its lane drains, and a busy slot leaves capacity for quiet
//! ones.
//!
//! Frames that do not fit stay in queues that are already bounded: the owner's tail, or the origin's pending publishes.
//! Their publishers get a later reply, or `overloaded`. Without this, a full lane would drop frames of every room that
//! shares it.
//!
//! Invariants:
//! - Waiting changes when a frame is sent, never which frames are sent or their order within a slot.
//! - Waiting slots take turns.
//! - One slow node cannot stall a room. A slot stops waiting for a lane that has been congested for
//!   [`CONGESTION_TIMEOUT`], and no frame waits longer than [`AGE_MAX_MS`]. The lane then overflows, and the slow node
//!   fetches what it missed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use crate::{LANE_SOFT_BYTES, LANE_SPARE_BYTES, LANES, NodeId, slot::log::SlotLog};

/// A slot is hot while more than this many of its bytes are waiting.
const HOT_BYTES: usize = 64 * 1024;
/// A lane with this backlog is congested. It takes no frames of hot slots, and still has spare capacity for volatile
/// messages.
const CONGESTED_BYTES: usize = LANE_SPARE_BYTES / 2;
/// A lane with this backlog takes no frames of any slot. The other half is reserved for the last accepted frame and for
/// messages that never wait: replies and presence.
const FULL_BYTES: usize = LANE_SOFT_BYTES / 2;
/// How long a lane may be continuously congested before slots stop waiting for it.
const CONGESTION_TIMEOUT: Duration = Duration::from_secs(1);
/// A frame of this age no longer waits for a lane. A slow node must not delay a room until its publishers time out
/// (`Limits::patience`).
const AGE_MAX_MS: u64 = 3_000;
/// How often the lanes are polled while a slot is waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The backlog of each lane, and the slots that wait for capacity.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// Lanes that are not known to be empty.
    lanes: BTreeMap<(NodeId, u8), Backlog>,
    /// The slots that wait for lane capacity, each with the value of `polls` when it last sent.
    waiting: BTreeMap<u16, u64>,
    polls: u64,
    poll_at: Option<Instant>,
    /// Lanes that dropped frames. Their peers must be notified so that they subscribe again.
    resync: BTreeSet<(NodeId, u8)>,
}

#[derive(Debug, Default)]
struct Backlog {
    /// The bytes queued by all shards at the last poll, plus those that this shard has sent since.
    bytes: usize,
    congested_since: Option<Instant>,
    given_up: bool,
}

impl Pace {
    /// Adds sent bytes to a lane's backlog.
    pub(crate) fn note(&mut self, node: NodeId, lane: u8, bytes: usize) {
        self.lanes.entry((node, lane)).or_default().bytes += bytes;
    }

    /// The bytes that the lane to `node` accepts from a slot that has `waiting` bytes queued. A frame of any size fits
    /// unless this is 0.
    pub(crate) fn space(&self, node: NodeId, slot: u16, waiting: usize) -> usize {
        let most = if waiting > HOT_BYTES { CONGESTED_BYTES } else { FULL_BYTES };
        match self.lanes.get(&(node, lane_of(slot))) {
            Some(backlog) if backlog.given_up => usize::MAX,
            Some(backlog) => most.saturating_sub(backlog.bytes),
            None => most,
        }
    }

    /// Whether the lane to `node` has capacity for a frame that must not be dropped. Unlike `space`, this ignores the
    /// congestion timeout.
    pub(crate) fn has_room(&self, node: NodeId, slot: u16) -> bool {
        self.lanes.get(&(node, lane_of(slot))).is_none_or(|backlog| backlog.bytes < FULL_BYTES)
    }

    /// Registers a slot as waiting for lane capacity.
    pub(crate) fn wait(&mut self, slot: u16) {
        self.waiting.entry(slot).or_insert(self.polls);
    }

    /// When the lanes must be polled again.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.poll_at
    }

    /// Whether the oldest uncommitted frame may be committed: its offset is at most `upto`, and every subscriber's lane
    /// has capacity or the wait has timed out.
    pub(crate) fn may_commit(&mut self, number: u16, slot_log: &SlotLog, upto: u64, now_ms: u64) -> bool {
        let Some(next) = slot_log.tail.front().filter(|next| next.frame.n <= upto) else { return false };
        let mut nodes = slot_log.rooms.get(&next.frame.room).into_iter().flat_map(|room| &room.nodes);
        let fits = nodes.all(|node| self.space(*node, number, slot_log.tail_bytes()) > 0);
        let may = fits || now_ms.saturating_sub(next.frame.time_ms) >= AGE_MAX_MS;
        if !may {
            self.wait(number);
        }
        may
    }

    /// Measures the lane backlogs, and takes the waiting slots, each with the round in which it last sent. The slot
    /// that has waited longest comes first.
    pub(crate) fn begin_round(&mut self, queued: impl Fn(NodeId, u8) -> usize, now: Instant) -> Vec<(u16, u64)> {
        self.lanes.retain(|(node, lane), backlog| {
            backlog.bytes = queued(*node, *lane);
            backlog.congested_since =
                (backlog.bytes >= CONGESTED_BYTES).then(|| backlog.congested_since.unwrap_or(now));
            backlog.given_up = backlog.congested_since.is_some_and(|since| since + CONGESTION_TIMEOUT <= now);
            backlog.bytes > 0
        });
        self.polls += 1;
        let mut turns: Vec<(u16, u64)> = std::mem::take(&mut self.waiting).into_iter().collect();
        turns.sort_by_key(|(_, served)| *served);
        turns
    }

    /// Restores the place in the queue of a slot that could send nothing in this round.
    pub(crate) fn keep_turn(&mut self, slot: u16, served: u64) {
        self.waiting.entry(slot).and_modify(|poll| *poll = served);
    }

    /// Schedules another round if slots are still waiting.
    pub(crate) fn end_round(&mut self, now: Instant) {
        self.poll_at = (!self.waiting.is_empty()).then(|| now + POLL_INTERVAL);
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

/// The lane that carries a slot's frames.
pub(crate) fn lane_of(slot: u16) -> u8 {
    u8::try_from(slot % u16::from(LANES)).unwrap_or(0)
}

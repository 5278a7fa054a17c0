//! Pace: a slot gives a lane no more than the lane carries away, and a hot slot leaves space for quiet ones (`mesh.md` 3 i, j).
//!
//! What does not fit waits where it is anyway and has a bound: stamped frames in the owner's tail, publishes at their origin. So their
//! publishers are answered later, or `overloaded`, where a full lane would lose frames of every room in it.
//!
//! Invariants: waiting changes when something is sent, never what or in which order within a slot; slots that wait take turns;
//! one node stops no room for the others: a lane that stays long for [`PATIENCE`] is not waited for, nor any beyond [`AGE_MAX_MS`].
//! Then it overflows, and that node fetches what it missed.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::{
    LANE_SOFT_BYTES, LANE_SPARE_BYTES, NodeId,
    slot::{Slot, Slots, lane_of},
};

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
}

impl Slots {
    /// Ends a turn, after its frames were given to the lanes: `queued` tells the bytes that wait in one, 0 where there is no link.
    /// Slots that waited for space go on, so there may be outputs afterwards.
    pub fn look_at_lanes(&mut self, queued: impl Fn(NodeId, u8) -> usize, now: Instant, now_ms: u64) {
        self.pace.lanes.retain(|(node, lane), backlog| {
            backlog.bytes = queued(*node, *lane);
            backlog.long_since = (backlog.bytes >= LONG_BYTES).then(|| backlog.long_since.unwrap_or(now));
            backlog.given_up = backlog.long_since.is_some_and(|since| since + PATIENCE <= now);
            backlog.bytes > 0
        });
        self.pace.looks += 1;
        let mut turns: Vec<(u16, u64)> = std::mem::take(&mut self.pace.waiting).into_iter().collect();
        turns.sort_by_key(|(_, served)| *served);
        for (number, served) in turns {
            let outputs = self.outputs.len();
            match self.slots.get(&number) {
                Some(Slot::Owner(_)) => {
                    self.release_tail(number, now_ms);
                    self.send_kept(number);
                }
                Some(Slot::Follower(follower)) if !follower.again => self.resend(number, false, now),
                Some(Slot::Follower(_)) | None => {}
            }
            if self.outputs.len() == outputs {
                self.pace.waiting.entry(number).and_modify(|look| *look = served);
            }
        }
        self.pace.look_at = (!self.pace.waiting.is_empty()).then(|| now + LOOK);
    }

    /// Slots that wait for space in a lane.
    pub fn waiting_for_lanes(&self) -> usize {
        self.pace.waiting.len()
    }

    /// Whether the first frame of the tail is one up to `upto`, and every node that wants it has space for it or had its time.
    pub(crate) fn may_show(&mut self, number: u16, upto: u64, now_ms: u64) -> bool {
        let Some(Slot::Owner(book)) = self.slots.get(&number) else { return false };
        let Some(next) = book.tail.front().filter(|next| next.frame.n <= upto) else { return false };
        let mut nodes = book.rooms.get(&next.frame.room).into_iter().flat_map(|room| &room.nodes);
        let fits = nodes.all(|node| self.pace.space(*node, number, book.tail_bytes()) > 0);
        let may = fits || now_ms.saturating_sub(next.frame.time_ms) >= AGE_MAX_MS;
        if !may {
            self.pace.wait(number);
        }
        may
    }
}

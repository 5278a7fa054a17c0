//! The state of one room in a slot's log.
//!
//! Invariant: `last` and `log` cover only committed frames. `last_assigned` also covers the tail.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::{
    NodeId,
    slot::log::{limits::Limits, room_log::RoomLog, shards::Shards},
    wire::message::Frame,
};

/// One room of a slot.
#[derive(Debug, Default)]
pub(crate) struct SlotRoom {
    /// The offset of the room's last committed frame.
    pub(crate) last: u64,
    /// The offset of the room's last frame, committed or not.
    pub(super) last_assigned: u64,
    pub(crate) log: RoomLog,
    /// Other nodes with members.
    pub(crate) nodes: SmallVec<NodeId, 4>,
    /// Shards of this node with members.
    pub(crate) shards: Shards,
    /// Local members received the frames up to this offset from the previous owner, so those are not delivered again.
    pub(crate) delivered: u64,
    /// When the room's newest frame was committed here, in Unix milliseconds.
    pub(crate) newest_ms: u64,
}

impl SlotRoom {
    /// A room without members or cached frames, whose last offset is at most `last`.
    pub(super) fn after(last: u64) -> SlotRoom {
        SlotRoom { last, last_assigned: last, ..SlotRoom::default() }
    }

    /// Whether the room has members on any node.
    pub(crate) fn is_occupied(&self) -> bool {
        !self.nodes.is_empty() || !self.shards.is_empty()
    }

    /// Fills the room from a backfill page. Newer frames that were replicated meanwhile stay after those of the page.
    pub(crate) fn refill(&mut self, last: u64, newest_ms: u64, frames: Vec<Arc<Frame>>, limits: &Limits) {
        let newer: Vec<Arc<Frame>> = self.log.range(last, u64::MAX).cloned().collect();
        // The page's frames are useless if later ones were not cached, as after a deletion.
        let is_adjacent = newer.first().map_or(self.last <= last || self.newest_ms == 0, |next| next.prev <= last);
        let (frames, last) = if is_adjacent { (frames, last) } else { (Vec::new(), self.last) };
        self.log.clear();
        for frame in frames.into_iter().chain(newer) {
            self.log.push(frame, limits);
        }
        // Before the page arrived, `last` may have been only an upper bound.
        self.last = self.log.last().map_or(last, |newest| newest.max(last));
        self.last_assigned = self.last;
        self.newest_ms = self.newest_ms.max(newest_ms);
    }
}

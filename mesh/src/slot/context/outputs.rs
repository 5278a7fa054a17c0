//! The ordered queue of effects for the driver, and the messages that are held back for batching.
//!
//! Acknowledgements, commit notices and lease updates are sent once per slot at the end of an event loop iteration. Gap
//! notices (`room:gap`) are coalesced too: a merge may add hundreds of frames that members must not receive again, and
//! one notice covers them all.
//!
//! Invariants: a member receives a gap notice before any later frame of the room; a gap notice waits for one tick at
//! most.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use bytes::Bytes;

use crate::{
    NodeId,
    room::RoomKey,
    slot::{
        api::{Answer, Output},
        log::{Position, RequestId, Shards, SlotLog},
    },
    wire::message::Frame,
};

/// The number of effects for which the queue keeps its capacity.
const QUEUE_KEPT: usize = 1_024;

/// A kind of batched message, sent at most once per slot at the end of an event loop iteration.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Due {
    /// The acknowledgement from a replica or witness to the owner.
    Ack,
    /// The committed offset, from the owner to its replica.
    Commit,
    /// Changes in the subscribers of the slot's rooms, from the owner to the nodes that send volatile messages directly
    /// to those subscribers.
    Leases,
}

/// Everything that a shard's slots have produced and the driver has not polled yet.
#[derive(Debug, Default)]
pub(crate) struct Outputs {
    /// The actions to perform, oldest first.
    queue: VecDeque<Output>,
    /// For each kind of [`Due`] message, the slots that have to send one.
    due: [BTreeSet<u16>; 3],
    /// Gap notices that are held back: the shards to notify, and the position at which the room continues.
    gaps: BTreeMap<RoomKey, (Shards, Position)>,
    /// The id of the last request to the store or to a peer.
    last_id: u64,
}

impl Outputs {
    pub(crate) fn push_back(&mut self, output: Output) {
        self.queue.push_back(output);
    }

    pub(crate) fn extend(&mut self, outputs: impl Iterator<Item = Output>) {
        self.queue.extend(outputs);
    }

    pub(crate) fn pop(&mut self) -> Option<Output> {
        self.queue.pop_front()
    }

    /// Frees the capacity that a burst has left. A change of the members causes outputs for every slot at once.
    pub(crate) fn shrink(&mut self) {
        self.queue.shrink_to(QUEUE_KEPT);
    }

    /// Removes the first request to a peer and returns its id.
    #[cfg(test)]
    pub(crate) fn remove_fetch(&mut self) -> Option<u64> {
        let id = |output: &Output| if let Output::Fetch { read, .. } = output { Some(*read) } else { None };
        let at = self.queue.iter().position(|output| id(output).is_some())?;
        id(&self.queue.remove(at)?)
    }

    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn send_reply(&mut self, request_id: RequestId, answer: Answer) {
        self.push_back(Output::Answer { ask: request_id, answer });
    }

    /// Replies to a peer's request.
    pub(crate) fn respond(&mut self, request: u64, body: Bytes) {
        self.push_back(Output::Respond { request, body });
    }

    /// Allocates the id of a request to the store or to a peer.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Sends a request to a peer and returns its id.
    pub(crate) fn fetch(&mut self, from: NodeId, request: Bytes) -> u64 {
        let read = self.next_id();
        self.push_back(Output::Fetch { read, from, request });
        read
    }

    /// Schedules a `due` message of the slot for the end of the current event loop iteration.
    pub(crate) fn schedule(&mut self, due: Due, slot: u16) {
        self.due[due as usize].insert(slot);
    }

    /// Takes the slots that have to send this message now.
    pub(crate) fn take_due(&mut self, due: Due) -> BTreeSet<u16> {
        std::mem::take(&mut self.due[due as usize])
    }

    pub(crate) fn has_due(&self) -> bool {
        self.due.iter().any(|slots| !slots.is_empty())
    }

    /// Delivers a frame to the members on `shards`. For a frame that they may have received in another epoch, queues a
    /// gap notice instead.
    pub(crate) fn deliver(&mut self, shards: Shards, frame: &Arc<Frame>) {
        if frame.is_history_only() {
            if frame.is_deletion() && !frame.is_copy() {
                return;
            }
            self.gaps.insert(frame.room.clone(), (shards, Position { lineage: frame.lineage, n: frame.n }));
            return;
        }
        if frame.is_removed() {
            return;
        }
        self.flush_gap(&frame.room);
        for shard in shards.iter() {
            self.push_back(Output::Deliver { shard, frame: frame.clone() });
        }
    }

    pub(crate) fn notify_gap_at(&mut self, room: &RoomKey, shards: Shards, position: Position) {
        self.gaps.remove(room);
        for shard in shards.iter() {
            self.push_back(Output::Gap { shard, room: room.clone(), stamp: position });
        }
    }

    /// Sends the room's pending gap notice, which must precede the next event.
    pub(crate) fn flush_gap(&mut self, room: &RoomKey) {
        // Fast path: there is almost never a pending notice.
        if !self.gaps.is_empty()
            && let Some((shards, position)) = self.gaps.remove(room)
        {
            self.notify_gap_at(room, shards, position);
        }
    }

    /// Sends all pending gap notices.
    pub(super) fn flush_gaps(&mut self) {
        for (room, (shards, position)) in std::mem::take(&mut self.gaps) {
            self.notify_gap_at(&room, shards, position);
        }
    }

    /// Whether a notification that a room's members may have missed messages is held back until the next tick.
    pub(crate) fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    /// Notifies the local members of `room` of a gap.
    pub(crate) fn notify_gap(&mut self, slot_log: &SlotLog, room: &RoomKey) {
        let room_state = slot_log.room_state(room);
        let shards = slot_log.rooms.get(room).map(|room| room.shards).unwrap_or_default();
        self.notify_gap_at(room, shards, Position { lineage: room_state.epoch, n: room_state.head });
    }
}

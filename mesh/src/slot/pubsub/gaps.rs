//! What members of this node get: frames, and where something is missing a notice of that (`room:gap`).
//!
//! What a heal brings may be hundreds of messages that members must not be given again. One notice behind the last of them says
//! the same as one for each.
//!
//! Invariants: whoever is told of a gap is told before anything that comes after it; a notice waits for a tick at most.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    room::RoomKey,
    slot::{Output, Slot, Slots, Stamp, log::Shards},
    wire::message::Frame,
};

/// Notices that wait: whom they are for, and where the room goes on.
pub(crate) type Gaps = BTreeMap<RoomKey, (Shards, Stamp)>;

impl Slots {
    /// Gives a frame to the members on those shards, or tells them that it is behind them.
    pub(crate) fn deliver(&mut self, shards: Shards, frame: &Arc<Frame>) {
        if frame.is_past() {
            self.gaps.insert(frame.room.clone(), (shards, Stamp { lineage: frame.lineage, n: frame.n }));
            return;
        }
        self.tell_gap(&frame.room);
        for shard in shards.iter() {
            self.outputs.push_back(Output::Deliver { shard, frame: frame.clone() });
        }
    }

    /// Tells the members of `room` on this node that continuity was lost. The room of a whole namespace (it has no name)
    /// carries only volatile frames: it has no continuity to lose.
    pub(crate) fn gap(&mut self, room: &RoomKey) {
        let (shards, stamp) = match self.slots.get(&room.slot()) {
            Some(Slot::Follower(follower)) => match follower.rooms.get(room) {
                Some(room) => (room.shards, Stamp { lineage: room.facts().lineage, n: room.head }),
                None => return,
            },
            Some(Slot::Owner(owner)) => {
                let facts = owner.facts(room);
                let shards = owner.rooms.get(room).map(|room| room.shards).unwrap_or_default();
                (shards, Stamp { lineage: facts.lineage, n: facts.head })
            }
            None => return,
        };
        self.gap_at(room, shards, stamp);
    }

    pub(crate) fn gap_at(&mut self, room: &RoomKey, shards: Shards, stamp: Stamp) {
        self.gaps.remove(room);
        if room.room().is_empty() {
            return;
        }
        for shard in shards.iter() {
            self.outputs.push_back(Output::Gap { shard, room: room.clone(), stamp });
        }
    }

    /// The notice for this room waits no longer: something comes after it.
    pub(crate) fn tell_gap(&mut self, room: &RoomKey) {
        // Nearly always there is none.
        if !self.gaps.is_empty()
            && let Some((shards, stamp)) = self.gaps.remove(room)
        {
            self.gap_at(room, shards, stamp);
        }
    }

    /// Nor does any other.
    pub(crate) fn tell_gaps(&mut self) {
        for (room, (shards, stamp)) in std::mem::take(&mut self.gaps) {
            self.gap_at(&room, shards, stamp);
        }
    }
}

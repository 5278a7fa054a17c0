//! What members of this node get: frames, and where something is missing a notice of that (`room:gap`).
//!
//! What a heal brings may be hundreds of messages that members must not be given again. One notice behind the last of them says
//! the same as one for each.
//!
//! Invariants: whoever is told of a gap is told before anything that comes after it; a notice waits for a tick at most.

use super::open_slots::Slot;
use crate::{
    room::RoomKey,
    slot::{Slots, Stamp},
};

impl Slots {
    /// Tells the members of `room` on this node that continuity was lost. The room of a whole namespace (it has no name)
    /// carries only volatile frames: it has no continuity to lose.
    pub(crate) fn gap(&mut self, room: &RoomKey) {
        let (shards, stamp) = match self.slots.get(room.slot()) {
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
        self.cx.outputs.gap_at(room, shards, stamp);
    }
}

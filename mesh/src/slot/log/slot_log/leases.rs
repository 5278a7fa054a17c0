//! The owner's record of the leases that it granted for volatile messages.

use std::time::Instant;

use smallvec::SmallVec;

use super::Book;
use crate::{NodeId, room::RoomKey};

pub(crate) type Nodes = SmallVec<[NodeId; 4]>;

/// Who is told of changes, and until when.
type Lessees = SmallVec<[(NodeId, Instant); 2]>;

/// Whom an owner told of a room.
#[derive(Debug)]
pub(crate) struct Granted {
    /// Who wants the room, as all lessees were told.
    told: Nodes,
    lessees: Lessees,
}

impl Book {
    /// The nodes that want a room, rising; this one, `me`, too.
    fn wanted_by(&self, room: &RoomKey, me: NodeId) -> Nodes {
        let Some(room) = self.rooms.get(room) else { return Nodes::new() };
        let here = (!room.shards.is_empty()).then_some(me);
        let mut wanted: Nodes = room.nodes.iter().copied().chain(here).collect();
        wanted.sort_unstable();
        wanted
    }

    /// The leased rooms whose lessees believe something else, with what is true now, and who they are.
    pub(crate) fn changed_leases(&mut self, me: NodeId) -> Vec<(RoomKey, Nodes, Lessees)> {
        let mut leases = std::mem::take(&mut self.leases);
        let mut changed = Vec::new();
        leases.retain(|room, granted| {
            let wanted = self.wanted_by(room, me);
            if wanted != granted.told {
                changed.push((room.clone(), wanted.clone(), granted.lessees.clone()));
                granted.told = wanted;
            }
            !granted.told.is_empty()
        });
        self.leases = leases;
        changed
    }

    /// `node` is told of no change any more.
    pub(super) fn end_leases_of(&mut self, node: NodeId) {
        self.leases.retain(|_, granted| {
            granted.lessees.retain(|(lessee, _)| *lessee != node);
            !granted.lessees.is_empty()
        });
    }

    /// Forgets lessees who do not believe in their leases any more.
    pub(super) fn expire_leases(&mut self, now: Instant) {
        self.leases.retain(|_, granted| {
            granted.lessees.retain(|(_, until)| now < *until);
            !granted.lessees.is_empty()
        });
    }

    /// Records a lease of `room` for `to`, and returns the nodes that subscribe to the room. Without any there is no lease.
    pub(crate) fn grant_lease(&mut self, room: &RoomKey, to: NodeId, until: Instant, me: NodeId) -> Option<Nodes> {
        let wanted = Some(self.wanted_by(room, me)).filter(|wanted| !wanted.is_empty())?;
        let granted = self.leases.entry(room.clone());
        // Where others were told something else, they hear of it at the end of the turn.
        let granted = granted.or_insert_with(|| Granted { told: wanted.clone(), lessees: SmallVec::new() });
        granted.lessees.retain(|(node, _)| *node != to);
        granted.lessees.push((to, until));
        Some(wanted)
    }
}

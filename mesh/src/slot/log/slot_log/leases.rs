//! The owner's record of the leases that it granted for volatile messages.

use std::time::Instant;

use smallvec::SmallVec;

use super::Book;
use crate::{NodeId, room::RoomKey};

pub(crate) type Nodes = SmallVec<[NodeId; 4]>;

/// The holders of a room's lease, each with its expiry time.
type Lessees = SmallVec<[(NodeId, Instant); 2]>;

/// On the owner: the lease granted for one room.
#[derive(Debug)]
pub(crate) struct Granted {
    /// The subscriber list that was last sent to the lease holders.
    told: Nodes,
    lessees: Lessees,
}

impl Book {
    /// The sorted nodes with members in a room, including this node (`me`) if it has any.
    fn wanted_by(&self, room: &RoomKey, me: NodeId) -> Nodes {
        let Some(room) = self.rooms.get(room) else { return Nodes::new() };
        let here = (!room.shards.is_empty()).then_some(me);
        let mut wanted: Nodes = room.nodes.iter().copied().chain(here).collect();
        wanted.sort_unstable();
        wanted
    }

    /// The leased rooms whose subscribers have changed, each with the new list and its lease holders.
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

    /// Removes `node` from all leases.
    pub(super) fn end_leases_of(&mut self, node: NodeId) {
        self.leases.retain(|_, granted| {
            granted.lessees.retain(|(lessee, _)| *lessee != node);
            !granted.lessees.is_empty()
        });
    }

    /// Removes the lease holders whose lease has expired.
    pub(super) fn expire_leases(&mut self, now: Instant) {
        self.leases.retain(|_, granted| {
            granted.lessees.retain(|(_, until)| now < *until);
            !granted.lessees.is_empty()
        });
    }

    /// Records a lease of `room` for `to`, and returns the nodes that subscribe to the room. Without any there is no
    /// lease.
    pub(crate) fn grant_lease(&mut self, room: &RoomKey, to: NodeId, until: Instant, me: NodeId) -> Option<Nodes> {
        let wanted = Some(self.wanted_by(room, me)).filter(|wanted| !wanted.is_empty())?;
        let granted = self.leases.entry(room.clone());
        // Existing holders with an outdated list are updated at the end of the turn.
        let granted = granted.or_insert_with(|| Granted { told: wanted.clone(), lessees: SmallVec::new() });
        granted.lessees.retain(|(node, _)| *node != to);
        granted.lessees.push((to, until));
        Some(wanted)
    }
}

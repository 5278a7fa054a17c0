//! The owner's record of the leases that it granted for volatile messages.

use std::time::Instant;

use smallvec::SmallVec;

use super::SlotLog;
use crate::{NodeId, room::RoomKey};

pub(crate) type Nodes = SmallVec<NodeId, 4>;

/// The nodes that may send a room's volatile messages directly to its subscribers, each with the expiry time of its
/// lease.
type LeaseHolders = SmallVec<(NodeId, Instant), 2>;

/// On the owner: the lease that lets other nodes send one room's volatile messages directly to its subscribers.
#[derive(Debug)]
pub(crate) struct Granted {
    /// The subscriber list that was last sent to the lease holders.
    last_sent: Nodes,
    holders: LeaseHolders,
}

impl SlotLog {
    /// The sorted nodes with members in a room, including this node (`me`) if it has any.
    fn subscribed_nodes(&self, room: &RoomKey, me: NodeId) -> Nodes {
        let Some(room) = self.rooms.get(room) else { return Nodes::new() };
        let here = (!room.shards.is_empty()).then_some(me);
        let mut subscribers: Nodes = room.nodes.iter().copied().chain(here).collect();
        subscribers.sort_unstable();
        subscribers
    }

    /// The leased rooms whose subscribers have changed, each with the new list and its lease holders.
    pub(crate) fn changed_leases(&mut self, me: NodeId) -> Vec<(RoomKey, Nodes, LeaseHolders)> {
        let mut leases = std::mem::take(&mut self.leases);
        let mut changed = Vec::new();
        leases.retain(|room, granted| {
            let subscribers = self.subscribed_nodes(room, me);
            if subscribers != granted.last_sent {
                changed.push((room.clone(), subscribers.clone(), granted.holders.clone()));
                granted.last_sent = subscribers;
            }
            !granted.last_sent.is_empty()
        });
        self.leases = leases;
        changed
    }

    /// Keeps the lease holders that `keeps` accepts, given each node and the end of its lease.
    pub(super) fn retain_lease_holders(&mut self, keeps: impl Fn(NodeId, Instant) -> bool) {
        self.leases.retain(|_, granted| {
            granted.holders.retain(|(holder, until)| keeps(*holder, *until));
            !granted.holders.is_empty()
        });
    }

    /// Grants node `to` a lease on `room` and returns the nodes that subscribe to the room. If there are none, grants
    /// no lease and returns `None`.
    pub(crate) fn grant_lease(&mut self, room: &RoomKey, to: NodeId, until: Instant, me: NodeId) -> Option<Nodes> {
        let subscribers = Some(self.subscribed_nodes(room, me)).filter(|subscribers| !subscribers.is_empty())?;
        let granted = self.leases.entry(room.clone());
        // An existing `last_sent` is left as it is, so that `changed_leases` still finds the holders whose list is
        // outdated.
        let granted = granted.or_insert_with(|| Granted { last_sent: subscribers.clone(), holders: SmallVec::new() });
        granted.holders.retain(|(node, _)| *node != to);
        granted.holders.push((to, until));
        Some(subscribers)
    }
}

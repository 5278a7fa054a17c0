//! The owner's record of subscribed nodes, and their removal.
//!
//! Invariant: when a subscribed node is dropped, `SlotLog::exposed_upto` covers every frame that its members may have
//! received.

use super::SlotLog;
use crate::NodeId;

impl SlotLog {
    /// Records that the frames committed so far may have reached clients that are, or will be, in another epoch, so a
    /// merge must not deliver them again.
    pub(crate) fn mark_exposed(&mut self) {
        // Never lower the offset: it already covers inherited frames that are not committed here yet.
        self.exposed_upto = self.exposed_upto.max(self.committed);
    }

    /// Whether a node that matches the predicate subscribes to a room of this slot.
    pub(crate) fn has_subscriber(&self, matches: impl Fn(NodeId) -> bool) -> bool {
        self.rooms.values().flat_map(|room| &room.nodes).any(|node| matches(*node))
    }

    /// Removes the subscriptions and leases of `node`.
    pub(crate) fn drop_node(&mut self, node: NodeId) {
        self.drop_nodes(|have| have == node);
        self.retain_lease_holders(|holder, _| holder != node);
    }

    /// Removes the subscriptions of the matching nodes. They receive only volatile messages until they resubscribe.
    pub(crate) fn drop_nodes(&mut self, matches: impl Fn(NodeId) -> bool) {
        if self.has_subscriber(&matches) {
            self.mark_exposed();
            self.rooms.values_mut().for_each(|room| room.nodes.retain(|have| !matches(*have)));
        }
    }
}

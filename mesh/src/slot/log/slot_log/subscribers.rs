//! The other nodes that are shown what a slot's owner shows, and the end of that.
//!
//! Invariant: when a node with members is dropped, `parted` covers all that they may have been shown.

use super::Book;
use crate::NodeId;

impl Book {
    /// Some who were shown what was shown here so far are in another lineage, or will be.
    pub(crate) fn part(&mut self) {
        // What was inherited counts already, also what was not shown again yet.
        self.parted = self.parted.max(self.shown);
    }

    /// Whether members of one of these nodes are shown what is shown here.
    pub(crate) fn is_followed_by(&self, is: impl Fn(NodeId) -> bool) -> bool {
        self.rooms.values().flat_map(|room| &room.nodes).any(|node| is(*node))
    }

    /// Nothing goes to `node` any more until it asks again.
    pub(crate) fn drop_node(&mut self, node: NodeId) {
        self.drop_nodes(|have| have == node);
        self.end_leases_of(node);
    }

    /// Nothing but volatile messages goes to those nodes any more until they ask again.
    pub(crate) fn drop_nodes(&mut self, is: impl Fn(NodeId) -> bool) {
        if self.is_followed_by(&is) {
            self.part();
            self.rooms.values_mut().for_each(|room| room.nodes.retain(|have| !is(*have)));
        }
    }
}

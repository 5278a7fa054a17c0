//! The owner's record of subscribed nodes, and their removal.
//!
//! Invariant: when a subscribed node is dropped, `Book::parted` covers every frame that its members may have received.

use super::Book;
use crate::NodeId;

impl Book {
    /// Records that clients that received the frames committed so far are, or may soon be, in another epoch.
    pub(crate) fn part(&mut self) {
        // Never lower the offset: it already covers inherited frames that are not committed here yet.
        self.parted = self.parted.max(self.shown);
    }

    /// Whether a node that matches the predicate subscribes to a room of this slot.
    pub(crate) fn is_followed_by(&self, is: impl Fn(NodeId) -> bool) -> bool {
        self.rooms.values().flat_map(|room| &room.nodes).any(|node| is(*node))
    }

    /// Removes the subscriptions and leases of `node`.
    pub(crate) fn drop_node(&mut self, node: NodeId) {
        self.drop_nodes(|have| have == node);
        self.end_leases_of(node);
    }

    /// Removes the subscriptions of the matching nodes. They receive only volatile messages until they resubscribe.
    pub(crate) fn drop_nodes(&mut self, is: impl Fn(NodeId) -> bool) {
        if self.is_followed_by(&is) {
            self.part();
            self.rooms.values_mut().for_each(|room| room.nodes.retain(|have| !is(*have)));
        }
    }
}

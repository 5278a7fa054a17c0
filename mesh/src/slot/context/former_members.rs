//! Decides when a node has left the cluster for good, so that the records of its publishes can be dropped.
//!
//! Invariant: a member that is only down has not departed, however long that lasts.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::NodeId;

/// How long a node that is no longer listed may still return with publishes to merge.
const RETURN_WINDOW: Duration = Duration::from_secs(600);
/// The same for a node that left before this one started. It is short, because successors inherit the records, and
/// each would otherwise wait anew.
const INHERITED_WINDOW: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct FormerMembers {
    first_view_at: Option<Instant>,
    /// The nodes of recent views, each with the time since which it has not been listed.
    unlisted_since: BTreeMap<NodeId, Option<Instant>>,
}

impl FormerMembers {
    pub(super) fn note_view(&mut self, listed: impl Iterator<Item = NodeId>, now: Instant) {
        self.first_view_at.get_or_insert(now);
        self.unlisted_since.retain(|_, since| now < *since.get_or_insert(now) + RETURN_WINDOW);
        self.unlisted_since.extend(listed.map(|node| (node, None)));
    }

    pub(super) fn contains(&self, node: NodeId, now: Instant) -> bool {
        match self.unlisted_since.get(&node) {
            Some(since) => since.is_some_and(|since| since + RETURN_WINDOW <= now),
            None => self.first_view_at.is_some_and(|at| at + INHERITED_WINDOW <= now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    #[test]
    fn a_node_from_before_the_start_departs_sooner_than_one_that_was_listed() {
        let (mut former_members, start) = (FormerMembers::default(), clock::now());
        former_members.note_view([1, 2].map(NodeId).into_iter(), start);
        former_members.note_view([1].map(NodeId).into_iter(), start);
        let after =
            |seconds| [1, 2, 3].map(|node| former_members.contains(NodeId(node), start + Duration::from_secs(seconds)));
        assert_eq!([59, 60, 600].map(after), [[false; 3], [false, false, true], [false, true, true]]);
    }
}

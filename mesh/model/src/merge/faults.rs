//! Failure steps of the merge model: one network partition, and node crashes.
//!
//! A crash erases the node's memory. Its disk either survives completely or is lost completely.

use super::{
    action::{Action, Steps},
    rules::MergeRules,
    state::{NONE, Node, Publish, Replica, State},
};

impl MergeRules {
    /// Adds the steps that start the partition, end it, or crash a node.
    pub(super) fn fail(&self, state: &State, steps: &mut Steps) {
        if state.partition != 0 {
            steps.push((Action::EndPartition, State { partition: 0, ..*state }));
        } else if state.partitions == 0 {
            let sides = (2..1 << self.bounds.nodes).step_by(2);
            steps.extend(
                sides.map(|side| (Action::Partition { side }, State { partition: side, partitions: 1, ..*state })),
            );
        }
        for node in (0..self.bounds.nodes).filter(|_| state.crashes < self.bounds.crashes) {
            let disk = state.node(node).disk | state.node(node).stored();
            steps.push((Action::Crash { node, keeps_disk: true }, crashed(state, node, disk)));
            if disk != 0 {
                let mut next = crashed(state, node, 0);
                // Losing a disk may lose its unreplicated messages and those that no other node holds, so they no
                // longer count as committed.
                next.committed &= !(disk & next.unreplicated) & next.held();
                steps.push((Action::Crash { node, keeps_disk: false }, next));
            }
        }
    }
}

/// The state after `node` restarts with the messages `disk` on its disk.
fn crashed(state: &State, node: u8, disk: u8) -> State {
    let mut next = *state;
    next.crashes += 1;
    *next.node_mut(node) = Node { disk, ..Node::EMPTY };
    for other in &mut next.nodes {
        other.owner = if other.owner == node { NONE } else { other.owner };
        other.replica = if other.replica == Replica::Is(node) { Replica::Dead } else { other.replica };
    }
    for publish in next.publishes.iter_mut().filter(|publish| publish.by == node) {
        *publish = Publish::DONE;
    }
    next
}

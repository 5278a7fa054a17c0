//! Safety invariants and reachability goals of the merge model.
//!
//! Invariants are checked against the messages delivered to room members and the nodes that still hold each committed
//! message.

use super::{
    action::{Action, Steps},
    describe,
    rules::{Bounds, MergeRules},
    state::{Entry, Node, State},
};
use crate::search::Model;

/// A violated invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Violation {
    /// A message was delivered to a member twice.
    DeliveredTwice,
    /// A log contains a message twice.
    StoredTwice,
    /// A committed message is no longer on any node.
    Lost,
    /// The partition has ended and the merge is finished, but the owner lacks a committed message.
    NotMerged,
}

/// A situation that the search must reach, to show that the model is not vacuous.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// After a partition with writes on both sides, all nodes subscribe to one owner that has every message.
    Merged,
    /// A message merged from another epoch was appended for live delivery, rather than as history only.
    DeliveredAsNew,
    /// A client received a gap notice in place of a message that it had already received in another epoch.
    GapInstead,
    /// A publish was lost on its way to one epoch and retried in another; the merge then appended it to the first epoch
    /// for live delivery.
    LostPublishDelivered,
    /// A subscriber followed its owner into the other epoch after the merge.
    FollowedOwner,
    /// A message that existed only on the disk of a crashed node reached the owner.
    RecoveredFromDisk,
}

impl Model for MergeRules {
    type State = State;
    type Action = Action;
    type Violation = Violation;
    type Goal = Goal;
    const GOALS: &'static [Goal] = &[
        Goal::Merged,
        Goal::DeliveredAsNew,
        Goal::GapInstead,
        Goal::LostPublishDelivered,
        Goal::FollowedOwner,
        Goal::RecoveredFromDisk,
    ];

    fn initial(&self) -> State {
        self.first()
    }

    fn steps(&self, state: &State, steps: &mut Steps) {
        self.all_steps(state, steps);
    }

    fn fingerprint(state: &State) -> u64 {
        state.fingerprint()
    }

    fn violation(state: &State) -> Option<Violation> {
        let is_double = |node: &Node| node.log.all().count_ones() < u32::from(node.log.len());
        if state.repeated {
            Some(Violation::DeliveredTwice)
        } else if state.nodes.iter().any(is_double) {
            Some(Violation::StoredTwice)
        } else if state.committed & !state.held() != 0 {
            Some(Violation::Lost)
        } else {
            let lacks = |node: u8| state.committed & !state.node(node).log.all() != 0;
            sole_owner(state).filter(|owner| lacks(*owner)).map(|_| Violation::NotMerged)
        }
    }

    fn reached(goal: Goal, action: Action, state: &State) -> bool {
        let is_new = |to: u8| state.node(to).log.entries().last().is_some_and(|entry| !entry.history_only);
        match (goal, action) {
            (Goal::Merged, Action::StepDown { .. } | Action::Subscribe { .. } | Action::Offer { .. }) => {
                sole_owner(state).is_some() && state.partitions == 1 && state.committed.count_ones() > 1
            }
            (Goal::DeliveredAsNew, Action::Merge { to, .. }) => is_new(to),
            (Goal::LostPublishDelivered, Action::Merge { node, to, message }) => {
                let doubtful = |entry: &Entry| entry.message == message && entry.history_only;
                is_new(to) && state.node(node).log.entries().iter().any(doubtful)
            }
            (Goal::GapInstead, Action::Deliver { node } | Action::Commit { node }) => {
                let Node { owner, at, delivered: given, .. } = *state.node(node);
                let delivered = state.node(owner).log.entries().get(usize::from(at) - 1);
                delivered.is_some_and(|entry| entry.history_only && given >> entry.message & 1 == 1)
            }
            (Goal::FollowedOwner, Action::Subscribe { follows_owner, .. }) => follows_owner,
            (Goal::RecoveredFromDisk, Action::Offer { node }) => {
                let Node { disk, owner, .. } = *state.node(node);
                let others = (0..state.size).filter(|other| ![node, owner].contains(other));
                let held = others.fold(0, |held, other| held | state.node(other).log.all() | state.node(other).disk);
                let merged = state.node(owner).log.entries().last().map_or(0, |entry| 1 << entry.message);
                disk & merged & !held != 0
            }
            _ => false,
        }
    }

    fn title(&self) -> String {
        let Bounds { nodes, messages, epochs, crashes } = self.bounds;
        format!("{nodes} nodes, {messages} messages, {epochs} epochs, 1 partition, {crashes} crash")
    }

    fn describe_violation(violation: Violation) -> &'static str {
        match violation {
            Violation::DeliveredTwice => "a message is delivered to a member twice",
            Violation::StoredTwice => "a log contains a message twice",
            Violation::Lost => "a committed message is no longer on any node",
            Violation::NotMerged => "the merge is finished, but the owner lacks a committed message",
        }
    }

    fn describe_step(action: Action, state: &State) -> String {
        describe::step(action, state)
    }
}

/// The owner that all nodes subscribe to, if the merge is finished.
fn sole_owner(state: &State) -> Option<u8> {
    let owner = (0..state.size).find(|node| state.leads(*node))?;
    let epoch = state.node(owner).epoch;
    let follows = |node: &Node| node.owner == owner && node.epoch == epoch && node.disk == 0;
    (state.partition == 0 && state.nodes.iter().take(usize::from(state.size)).all(follows)).then_some(owner)
}

//! Safety invariants and reachability goals of the merge model.
//!
//! Invariants are checked against the messages delivered to room members and the nodes that still hold each committed
//! message.

use super::{
    rules::{Action, Bounds, Heal, Steps},
    state::{Entry, Node, State},
    words,
};
use crate::search::World;

/// A violated invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Broken {
    /// A message was delivered to a member twice.
    ShownTwice,
    /// A log contains a message twice.
    KeptTwice,
    /// A committed message is no longer on any node.
    Lost,
    /// The partition has ended and the merge is finished, but the owner lacks a committed message.
    NotBrought,
}

/// A situation that the search must reach, to show that the model is not vacuous.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// After a partition with writes on both sides, all nodes subscribe to one owner that has every message.
    Healed,
    /// A merged message was delivered to a member as new.
    News,
    /// A member received a gap instead of a message that it had received in another lineage.
    GapInstead,
    /// A publish that was lost on its way to another lineage was delivered there as new after the merge.
    Settled,
    /// A subscriber followed its owner into the other lineage after the merge.
    WentBehind,
    /// A message that existed only on the disk of a crashed node reached the owner.
    DiskAlone,
}

impl World for Heal {
    type State = State;
    type Action = Action;
    type Broken = Broken;
    type Goal = Goal;
    const GOALS: &'static [Goal] =
        &[Goal::Healed, Goal::News, Goal::GapInstead, Goal::Settled, Goal::WentBehind, Goal::DiskAlone];

    fn initial(&self) -> State {
        self.first()
    }

    fn steps(&self, state: &State, steps: &mut Steps) {
        self.all_steps(state, steps);
    }

    fn fingerprint(state: &State) -> u64 {
        state.fingerprint()
    }

    fn broken(state: &State) -> Option<Broken> {
        let is_double = |node: &Node| node.log.all().count_ones() < u32::from(node.log.len());
        if state.repeated {
            Some(Broken::ShownTwice)
        } else if state.nodes.iter().any(is_double) {
            Some(Broken::KeptTwice)
        } else if state.public & !state.held() != 0 {
            Some(Broken::Lost)
        } else {
            let lacks = |node: u8| state.public & !state.node(node).log.all() != 0;
            rests(state).filter(|owner| lacks(*owner)).map(|_| Broken::NotBrought)
        }
    }

    fn reached(goal: Goal, action: Action, state: &State) -> bool {
        let is_new = |to: u8| state.node(to).log.entries().last().is_some_and(|entry| !entry.past);
        match (goal, action) {
            (Goal::Healed, Action::GoOver { .. } | Action::Follow { .. } | Action::Offer { .. }) => {
                rests(state).is_some() && state.cuts == 1 && state.public.count_ones() > 1
            }
            (Goal::News, Action::Bring { to, .. }) => is_new(to),
            (Goal::Settled, Action::Bring { node, to, message }) => {
                let doubtful = |entry: &Entry| entry.message == message && entry.past;
                is_new(to) && state.node(node).log.entries().iter().any(doubtful)
            }
            (Goal::GapInstead, Action::Deliver { node } | Action::Show { node }) => {
                let Node { owner, at, given, .. } = *state.node(node);
                let told = state.node(owner).log.entries().get(usize::from(at) - 1);
                told.is_some_and(|entry| entry.past && given >> entry.message & 1 == 1)
            }
            (Goal::WentBehind, Action::Follow { behind, .. }) => behind,
            (Goal::DiskAlone, Action::Offer { node }) => {
                let Node { disk, owner, .. } = *state.node(node);
                let others = (0..state.size).filter(|other| ![node, owner].contains(other));
                let held = others.fold(0, |held, other| held | state.node(other).log.all() | state.node(other).disk);
                let brought = state.node(owner).log.entries().last().map_or(0, |entry| 1 << entry.message);
                disk & brought & !held != 0
            }
            _ => false,
        }
    }

    fn title(&self) -> String {
        let Bounds { nodes, messages, lineages, crashes } = self.bounds;
        format!("{nodes} nodes, {messages} messages, {lineages} lineages, 1 partition, {crashes} crash")
    }

    fn sentence(broken: Broken) -> &'static str {
        match broken {
            Broken::ShownTwice => "a message is delivered to a member twice",
            Broken::KeptTwice => "a log contains a message twice",
            Broken::Lost => "a committed message is no longer on any node",
            Broken::NotBrought => "the merge is finished, but the owner lacks a committed message",
        }
    }

    fn told(action: Action, state: &State) -> String {
        words::told(action, state)
    }
}

/// The owner that all nodes subscribe to, if the merge is finished.
fn rests(state: &State) -> Option<u8> {
    let owner = (0..state.size).find(|node| state.leads(*node))?;
    let lineage = state.node(owner).lineage;
    let follows = |node: &Node| node.owner == owner && node.lineage == lineage && node.disk == 0;
    (state.cut == 0 && state.nodes.iter().take(usize::from(state.size)).all(follows)).then_some(owner)
}

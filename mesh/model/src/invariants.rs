//! Safety invariants and reachability goals of the term model.
//!
//! Invariants are checked against the committed prefix of every term's log. A term stays in the state after it ends, so
//! its commits constrain all later states.

use crate::{
    describe,
    rules::{Action, Rules, Steps},
    search::Model,
    state::{Frame, NODES, NONE, OWNER, REPLICA, State, Term, WITNESS},
};

impl Model for Rules {
    type State = State;
    type Action = Action;
    type Violation = Violation;
    type Goal = Goal;
    const GOALS: &'static [Goal] = &Goal::ALL;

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
        violation(state)
    }

    fn reached(goal: Goal, action: Action, state: &State) -> bool {
        goal.reached(action, state)
    }

    fn title(&self) -> String {
        describe::title(&self.bounds)
    }

    fn describe_violation(violation: Violation) -> &'static str {
        match violation {
            Violation::TwoFrames => "two frames were committed at the same epoch and offset",
            Violation::NotInherited => "a later owner in the epoch lacks a committed frame",
            Violation::TwoBranches => "two terms were elected as successors of the same term",
            Violation::Unreplicated => "a frame was first committed while the replica lacked it",
            Violation::Lost => "a frame that two nodes held is lost",
        }
    }

    fn describe_step(action: Action, state: &State) -> String {
        describe::step(action, state)
    }
}

/// A violated invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Violation {
    /// Two different frames were committed at the same epoch and offset.
    TwoFrames,
    /// A committed frame is missing from the log of a later owner in the same epoch.
    NotInherited,
    /// Two terms were elected as successors of the same term (split brain).
    TwoBranches,
    /// A frame was first committed while the replica did not hold it.
    Unreplicated,
    /// A frame that two nodes held when it was committed is no longer on any node.
    Lost,
}

/// The first invariant that `state` violates.
fn violation(state: &State) -> Option<Violation> {
    let count = state.count();
    for one in 0..count {
        for two in (0..count).filter(|two| *two != one) {
            let (first, second) = (state.term(one), state.term(two));
            if first.parent != NONE && first.parent == second.parent && state.decided(one) && state.decided(two) {
                return Some(Violation::TwoBranches);
            }
            if first.epoch != second.epoch || !first.active || !second.active {
                continue;
            }
            let common = first.log.common(&second.log);
            if common < first.committed.min(second.committed) {
                return Some(Violation::TwoFrames);
            }
            if first.number < second.number && common < first.committed {
                return Some(Violation::NotInherited);
            }
        }
    }
    if (0..count).any(|term| is_unreplicated(state, term)) {
        return Some(Violation::Unreplicated);
    }
    (0..count).any(|term| is_lost(state, term)).then_some(Violation::Lost)
}

/// Whether the term's current replica lacks a frame that was first committed in this term.
fn is_unreplicated(state: &State, index: u8) -> bool {
    let term = state.term(index);
    let replica =
        (0..NODES).find(|node| state.node(*node).held.of == index && state.role(index, *node) == Some(REPLICA));
    let before = (0..state.count()).filter(|other| *other != index).map(|other| state.term(other));
    let before = before.filter(|other| other.epoch == term.epoch).map(|other| other.committed).max().unwrap_or(0);
    replica.is_some_and(|node| {
        let held: Vec<Frame> = state.held(node).collect();
        let committed = term.log.frames().iter().take(usize::from(term.committed)).skip(usize::from(before));
        committed.into_iter().any(|frame| !held.contains(frame))
    })
}

/// Whether a frame that was appended and committed in this term, with a replica, is no longer on any node.
fn is_lost(state: &State, index: u8) -> bool {
    let term = state.term(index);
    let committed = term.log.frames().iter().take(usize::from(term.committed)).filter(|frame| frame.term == index);
    let held = |message: u8| (0..NODES).any(|node| state.held(node).any(|frame| frame.message == message));
    term.replica_set[REPLICA].is_some() && committed.into_iter().any(|frame| !held(frame.message))
}

/// A situation that the search must reach, to show that the model is not vacuous.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// A replica took over and committed a new frame.
    Takeover,
    /// A replica took over after the owner crashed.
    TakeoverAfterCrash,
    /// A new replica received nothing from its owner, and the previous replica took over.
    WitnessTakeover,
    /// An owner handed over to another node, which committed a frame.
    Handoff,
    /// The target of a handover crashed before it started its term, and a later owner committed a frame in the same
    /// epoch.
    HandoffSurvived,
    /// The witness became the replica and is in sync.
    ReplicaChange,
    /// The witness was replaced.
    WitnessChange,
    /// A restarted node is the replica again and is in sync.
    Rejoin,
    /// A new epoch committed a frame.
    NewEpoch,
    /// A node that holds frames of one epoch joined another epoch, which contains all of their messages.
    Merge,
}

impl Goal {
    /// Every goal.
    pub(crate) const ALL: [Goal; 10] = [
        Goal::Takeover,
        Goal::TakeoverAfterCrash,
        Goal::WitnessTakeover,
        Goal::Handoff,
        Goal::HandoffSurvived,
        Goal::ReplicaChange,
        Goal::WitnessChange,
        Goal::Rejoin,
        Goal::NewEpoch,
        Goal::Merge,
    ];

    /// Whether `action`, which led to `state`, reached this goal.
    fn reached(self, action: Action, state: &State) -> bool {
        let active = || state.terms().iter().filter(|term| term.active);
        // Each active term that was elected, with its parent.
        let mut changes = active().filter(|term| term.parent != NONE).map(|term| (term, state.term(term.parent)));
        let commits = |term: &Term| term.committed > term.base;
        match self {
            Goal::Takeover => changes.any(|(term, old)| took_over(term, old) && commits(term)),
            Goal::TakeoverAfterCrash => {
                changes.any(|(term, old)| took_over(term, old) && is_dead(state, old, OWNER) && commits(term))
            }
            Goal::WitnessTakeover => changes.any(|(term, old)| {
                let was_witness = term.replica_set[OWNER] == old.replica_set[WITNESS];
                !term.sealed && was_witness && is_dead(state, old, OWNER) && commits(term)
            }),
            Goal::Handoff => active().any(|term| term.sealed && commits(term)),
            Goal::HandoffSurvived => {
                changes.any(|(term, old)| old.sealed && !old.active && is_dead(state, old, OWNER) && commits(term))
            }
            Goal::ReplicaChange => changes.any(|(term, old)| {
                term.replica_set[OWNER] == old.replica_set[OWNER]
                    && term.replica_set[REPLICA] == old.replica_set[WITNESS]
                    && term.replica_set[REPLICA].is_some_and(|replica| is_in_sync(state, replica.node))
            }),
            Goal::WitnessChange => changes.any(|(term, old)| {
                term.replica_set[..WITNESS] == old.replica_set[..WITNESS] && old.replica_set[REPLICA].is_some()
            }),
            Goal::Rejoin => active()
                .filter_map(|term| term.replica_set[REPLICA])
                .any(|replica| replica.generation > 0 && is_in_sync(state, replica.node)),
            Goal::NewEpoch => active().any(|term| term.epoch > 0 && commits(term)),
            Goal::Merge => {
                let Action::Enter { node, term } = action else { return false };
                state.held(node).any(|frame| state.term(frame.term).epoch != state.term(term).epoch)
            }
        }
    }
}

fn took_over(term: &Term, old: &Term) -> bool {
    !term.sealed && old.replica_set[REPLICA].is_some() && term.replica_set[OWNER] == old.replica_set[REPLICA]
}

/// Whether the member that had `role` in `term` has crashed since.
fn is_dead(state: &State, term: &Term, role: usize) -> bool {
    term.replica_set[role].is_some_and(|member| state.node(member.node).generation > member.generation)
}

/// Whether the replica `node` is in sync in its current term and holds at least one frame.
fn is_in_sync(state: &State, node: u8) -> bool {
    let node = state.node(node);
    node.in_sync && node.held.of == node.at && node.held.len > 0
}

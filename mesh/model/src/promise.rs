//! Safety invariants and reachability goals of the term model.
//!
//! Invariants are checked against the committed prefix of every term's log. A term stays in the state after it ends, so
//! its commits constrain all later states.

use crate::{
    rules::{Action, Rules, Steps},
    search::World,
    state::{Frame, NODES, NONE, OWNER, REPLICA, State, Term, WITNESS},
    words,
};

impl World for Rules {
    type State = State;
    type Action = Action;
    type Broken = Broken;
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

    fn broken(state: &State) -> Option<Broken> {
        broken(state)
    }

    fn reached(goal: Goal, action: Action, state: &State) -> bool {
        goal.reached(action, state)
    }

    fn title(&self) -> String {
        words::title(&self.bounds)
    }

    fn sentence(broken: Broken) -> &'static str {
        words::sentence(broken)
    }

    fn told(action: Action, state: &State) -> String {
        words::told(action, state)
    }
}

/// A violated invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Broken {
    /// Two different frames were committed at the same lineage and offset.
    TwoFrames,
    /// A committed frame is missing from the log of a later owner in the same lineage.
    NotInherited,
    /// Two terms were elected as successors of the same term (split brain).
    TwoBranches,
    /// A frame was first committed while the replica did not hold it.
    Uncopied,
    /// A frame that two nodes held when it was committed is no longer on any node.
    Lost,
}

/// The first invariant that `state` violates.
fn broken(state: &State) -> Option<Broken> {
    let count = state.count();
    for one in 0..count {
        for two in (0..count).filter(|two| *two != one) {
            let (first, second) = (state.term(one), state.term(two));
            if first.parent != NONE && first.parent == second.parent && state.decided(one) && state.decided(two) {
                return Some(Broken::TwoBranches);
            }
            if first.lineage != second.lineage || !first.active || !second.active {
                continue;
            }
            let common = first.log.common(&second.log);
            if common < first.released.min(second.released) {
                return Some(Broken::TwoFrames);
            }
            if first.number < second.number && common < first.released {
                return Some(Broken::NotInherited);
            }
        }
    }
    if (0..count).any(|term| is_uncopied(state, term)) {
        return Some(Broken::Uncopied);
    }
    (0..count).any(|term| is_lost(state, term)).then_some(Broken::Lost)
}

/// Whether the term's current replica lacks a frame that was first committed in this term.
fn is_uncopied(state: &State, index: u8) -> bool {
    let term = state.term(index);
    let replica =
        (0..NODES).find(|node| state.node(*node).held.of == index && state.seat(index, *node) == Some(REPLICA));
    let before = (0..state.count()).filter(|other| *other != index).map(|other| state.term(other));
    let before = before.filter(|other| other.lineage == term.lineage).map(|other| other.released).max().unwrap_or(0);
    replica.is_some_and(|node| {
        let held: Vec<Frame> = state.held(node).collect();
        let shown = term.log.frames().iter().take(usize::from(term.released)).skip(usize::from(before));
        shown.into_iter().any(|frame| !held.contains(frame))
    })
}

/// Whether a frame that was appended and committed in this term, with a replica, is no longer on any node.
fn is_lost(state: &State, index: u8) -> bool {
    let term = state.term(index);
    let shown = term.log.frames().iter().take(usize::from(term.released)).filter(|frame| frame.stamped == index);
    let held = |message: u8| (0..NODES).any(|node| state.held(node).any(|frame| frame.message == message));
    term.triple[REPLICA].is_some() && shown.into_iter().any(|frame| !held(frame.message))
}

/// A situation that the search must reach, to show that the model is not vacuous.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// A replica took over and committed a new frame.
    Takeover,
    /// A replica took over after the owner crashed.
    TakeoverAfterCrash,
    /// A new replica received nothing from its owner, and the previous replica took over.
    LetTakeOver,
    /// An owner handed over to another node, which committed a frame.
    Handoff,
    /// The target of a handover crashed before it started, and the lineage continued.
    HandoffSurvived,
    /// The witness became the replica and is in sync.
    ReplicaChange,
    /// The witness was replaced.
    WitnessChange,
    /// A restarted node is the replica again and is in sync.
    Return,
    /// A new lineage committed a frame.
    NewLineage,
    /// A node with frames of another lineage joined the lineage that contains all of their messages.
    Heal,
}

impl Goal {
    /// Every goal.
    pub(crate) const ALL: [Goal; 10] = [
        Goal::Takeover,
        Goal::TakeoverAfterCrash,
        Goal::LetTakeOver,
        Goal::Handoff,
        Goal::HandoffSurvived,
        Goal::ReplicaChange,
        Goal::WitnessChange,
        Goal::Return,
        Goal::NewLineage,
        Goal::Heal,
    ];

    /// Whether `action`, which led to `state`, reached this goal.
    fn reached(self, action: Action, state: &State) -> bool {
        let any = |of: &dyn Fn(&Term, Option<&Term>) -> bool| {
            state.terms().iter().filter(|term| term.active).any(|term| of(term, parent(state, term)))
        };
        let shows = |term: &Term| term.released > term.base;
        match self {
            Goal::Takeover => any(&|term, old| old.is_some_and(|old| took_over(term, old)) && shows(term)),
            Goal::TakeoverAfterCrash => any(&|term, old| {
                old.is_some_and(|old| took_over(term, old) && is_dead(state, old, OWNER)) && shows(term)
            }),
            Goal::LetTakeOver => any(&|term, old| {
                old.is_some_and(|old| {
                    !term.sealed && term.triple[OWNER] == old.triple[WITNESS] && is_dead(state, old, OWNER)
                }) && shows(term)
            }),
            Goal::Handoff => any(&|term, _| term.sealed && shows(term)),
            Goal::HandoffSurvived => any(&|term, old| {
                old.is_some_and(|old| old.sealed && !old.active && is_dead(state, old, OWNER)) && shows(term)
            }),
            Goal::ReplicaChange => any(&|term, old| {
                old.is_some_and(|old| {
                    term.triple[OWNER] == old.triple[OWNER] && term.triple[REPLICA] == old.triple[WITNESS]
                }) && term.triple[REPLICA].is_some_and(|replica| is_whole(state, replica.node))
            }),
            Goal::WitnessChange => any(&|term, old| {
                old.is_some_and(|old| term.triple[..WITNESS] == old.triple[..WITNESS] && old.triple[REPLICA].is_some())
            }),
            Goal::Return => any(&|term, _| {
                term.triple[REPLICA].is_some_and(|replica| replica.generation > 0 && is_whole(state, replica.node))
            }),
            Goal::NewLineage => any(&|term, _| term.lineage > 0 && shows(term)),
            Goal::Heal => match action {
                Action::Enter { node, term } => {
                    let foreign = |frame: Frame| state.term(frame.stamped).lineage != state.term(term).lineage;
                    state.held(node).any(foreign)
                }
                Action::Stamp { .. }
                | Action::Receive { .. }
                | Action::Release { .. }
                | Action::Propose { .. }
                | Action::Vote { .. }
                | Action::Begin { .. }
                | Action::Fill { .. }
                | Action::Crash { .. }
                | Action::Fork { .. } => false,
            },
        }
    }
}

fn parent<'a>(state: &'a State, term: &Term) -> Option<&'a Term> {
    (term.parent != NONE).then(|| state.term(term.parent))
}

fn took_over(term: &Term, old: &Term) -> bool {
    !term.sealed && old.triple[REPLICA].is_some() && term.triple[OWNER] == old.triple[REPLICA]
}

/// Whether the member with that role in `term` has crashed since.
fn is_dead(state: &State, term: &Term, seat: usize) -> bool {
    term.triple[seat].is_some_and(|member| state.node(member.node).generation > member.generation)
}

/// Whether the replica `node` is in sync in its current term and holds at least one frame.
fn is_whole(state: &State, node: u8) -> bool {
    let node = state.node(node);
    node.complete && node.held.of == node.at && node.held.len > 0
}

//! Breadth-first search over all reachable states of a model.
//!
//! Each state is expanded once. The first violation found has a shortest trace, which is returned with it. A search
//! that exceeds its budget is marked incomplete.

use std::{
    collections::HashMap,
    fmt::Debug,
    hash::{BuildHasherDefault, Hasher},
    time::{Duration, Instant},
};

use crate::clock;

/// A model that can be searched: its steps, its invariants and its reachability goals.
pub(crate) trait Model {
    /// A state of the model.
    type State: Copy;
    /// A step from one state to the next.
    type Action: Copy;
    /// A violated invariant.
    type Violation: Copy;
    /// A situation that must be reachable.
    type Goal: Copy + Debug + 'static;
    /// Every goal.
    const GOALS: &'static [Self::Goal];

    /// The initial state.
    fn initial(&self) -> Self::State;
    /// Fills `steps` with every step possible in `state` and its resulting state.
    fn steps(&self, state: &Self::State, steps: &mut Vec<(Self::Action, Self::State)>);
    /// A hash of the state. 64 bits are enough to distinguish tens of millions of states.
    fn fingerprint(state: &Self::State) -> u64;
    /// The first invariant that `state` violates.
    fn violation(state: &Self::State) -> Option<Self::Violation>;
    /// Whether `action`, which led to `state`, reached `goal`.
    fn reached(goal: Self::Goal, action: Self::Action, state: &Self::State) -> bool;

    /// Describes the bounds of the search.
    fn title(&self) -> String;
    /// Describes a violated invariant.
    fn describe_violation(broken: Self::Violation) -> &'static str;
    /// Describes a step; `state` is its result.
    fn describe_step(action: Self::Action, state: &Self::State) -> String;
}

/// A hasher that passes a fingerprint through, because it is already a hash.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = value;
    }
}

/// Maps a state's fingerprint to that of its predecessor.
type Seen = HashMap<u64, u64, BuildHasherDefault<IdentityHasher>>;

/// A sequence of steps, each with its resulting state.
pub(crate) type Trace<W> = Vec<(<W as Model>::Action, <W as Model>::State)>;

/// The result of a search.
pub(crate) struct SearchResult<W: Model> {
    /// The number of distinct states visited.
    pub(crate) states: usize,
    /// The number of steps taken, including those that led to known states.
    pub(crate) steps: u64,
    /// The distance from the initial state to the farthest one, in steps.
    pub(crate) depth: u32,
    pub(crate) took: Duration,
    /// Whether every state within the bounds was visited before the budget ran out.
    pub(crate) complete: bool,
    /// The first violation, with a shortest trace to it. The search stops there.
    pub(crate) violation: Option<(W::Violation, Trace<W>)>,
    /// For each of [`Model::GOALS`], the depth at which it was first reached.
    pub(crate) goals: Vec<Option<u32>>,
}

/// The state and time limits of a search.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    pub(crate) states: usize,
    pub(crate) time: Duration,
}

/// Visits every reachable state of `model`, within `budget`.
pub(crate) fn search<W: Model>(model: &W, budget: Budget) -> SearchResult<W> {
    let start = clock::now();
    let first = model.initial();
    let mut seen = Seen::default();
    seen.insert(W::fingerprint(&first), 0);
    let (mut layer, mut next, mut steps) = (vec![first], Vec::new(), Vec::new());
    let mut found = SearchResult {
        states: 1,
        steps: 0,
        depth: 0,
        took: Duration::ZERO,
        complete: true,
        violation: None,
        goals: vec![None; W::GOALS.len()],
    };
    while !layer.is_empty() {
        for state in &layer {
            if is_over_budget(budget, start, &seen) {
                found.complete = false;
                break;
            }
            let from = W::fingerprint(state);
            model.steps(state, &mut steps);
            found.steps += steps.len() as u64;
            for (action, state) in &steps {
                let fingerprint = W::fingerprint(state);
                if seen.contains_key(&fingerprint) {
                    continue;
                }
                seen.insert(fingerprint, from);
                note_goals(&mut found, *action, state);
                if let Some(which) = W::violation(state) {
                    found.depth += 1;
                    found.violation = Some((which, trace(model, &seen, fingerprint)));
                    (found.states, found.took) = (seen.len(), start.elapsed());
                    return found;
                }
                next.push(*state);
            }
        }
        layer.clear();
        std::mem::swap(&mut layer, &mut next);
        found.depth += u32::from(!layer.is_empty());
        if !found.complete {
            break;
        }
    }
    (found.states, found.took) = (seen.len(), start.elapsed());
    found
}

fn is_over_budget(budget: Budget, start: Instant, seen: &Seen) -> bool {
    seen.len() >= budget.states || (seen.len().is_multiple_of(64) && start.elapsed() > budget.time)
}

fn note_goals<W: Model>(found: &mut SearchResult<W>, action: W::Action, state: &W::State) {
    for (goal, reached) in W::GOALS.iter().zip(&mut found.goals) {
        if reached.is_none() && W::reached(*goal, action, state) {
            *reached = Some(found.depth + 1);
        }
    }
}

/// Reconstructs the trace from the initial state to the state with fingerprint `last`.
fn trace<W: Model>(model: &W, seen: &Seen, last: u64) -> Trace<W> {
    let mut fingerprints = vec![last];
    while let Some(before) =
        fingerprints.last().and_then(|fingerprint| seen.get(fingerprint)).filter(|before| **before != 0)
    {
        fingerprints.push(*before);
    }
    let (mut state, mut steps, mut trace) = (model.initial(), Vec::new(), Vec::new());
    for fingerprint in fingerprints.iter().rev().skip(1) {
        model.steps(&state, &mut steps);
        if let Some(step) = steps.iter().find(|(_, state)| W::fingerprint(state) == *fingerprint) {
            trace.push(*step);
            state = step.1;
        }
    }
    trace
}

//! Tracks the causal order of the simulation's broadcasts. Broadcast A is a *cause* of B, and must precede it, if a
//! client of B's node had received A before B was sent.

use std::collections::BTreeMap;

struct Broadcast {
    node: usize,
    /// Whether clients must receive this broadcast before those that were sent in reaction to it. False if it may be
    /// delayed by a room with history, because other workers' and emitters' broadcasts can then overtake it.
    is_cause: bool,
    /// For each node that has delivered this broadcast, the number of the first event that was sent after the delivery.
    first_effects: BTreeMap<usize, usize>,
}

/// The simulation's broadcasts, keyed by event number, with the delivery data that decides whether one causally
/// precedes another.
#[derive(Default)]
pub(super) struct Causality(BTreeMap<usize, Broadcast>);

impl Causality {
    pub(super) fn send(&mut self, number: usize, node: usize, is_cause: bool) {
        self.0.insert(number, Broadcast { node, is_cause, first_effects: BTreeMap::new() });
    }

    /// Records that a client of `node` has received event `number`. `next` is the number of the next event to be sent.
    pub(super) fn deliver(&mut self, number: usize, node: usize, next: usize) {
        self.0.entry(number).and_modify(|broadcast| _ = broadcast.first_effects.entry(node).or_insert(next));
    }

    pub(super) fn is_cause(&self, cause: usize, effect: usize) -> bool {
        let first_effect =
            || self.0.get(&cause).filter(|it| it.is_cause)?.first_effects.get(&self.0.get(&effect)?.node);
        first_effect().is_some_and(|first| effect >= *first)
    }
}

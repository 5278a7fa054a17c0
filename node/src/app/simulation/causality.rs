//! Which broadcasts must precede which. A is a cause of B if a client of B's node had received A before B was sent.

use std::collections::BTreeMap;

struct Broadcast {
    node: usize,
    /// False if it may wait for a history room, so that the operations of other senders can overtake it.
    is_cause: bool,
    /// For each node that has delivered it, the number of the first event that was sent afterwards.
    first_effects: BTreeMap<usize, usize>,
}

/// By the number of the event.
#[derive(Default)]
pub(super) struct Causality(BTreeMap<usize, Broadcast>);

impl Causality {
    pub(super) fn send(&mut self, number: usize, node: usize, is_cause: bool) {
        self.0.insert(number, Broadcast { node, is_cause, first_effects: BTreeMap::new() });
    }

    /// Records that a client of `node` has an event, before the event `next` is sent.
    pub(super) fn deliver(&mut self, number: usize, node: usize, next: usize) {
        self.0.entry(number).and_modify(|broadcast| _ = broadcast.first_effects.entry(node).or_insert(next));
    }

    pub(super) fn is_cause(&self, cause: usize, effect: usize) -> bool {
        let first_effect =
            || self.0.get(&cause).filter(|it| it.is_cause)?.first_effects.get(&self.0.get(&effect)?.node);
        first_effect().is_some_and(|first| effect >= *first)
    }
}

//! Failure steps of the term model: a node crashes, or starts a new epoch without a quorum.
//!
//! A crash erases the node's memory but not the messages that it already sent. A node that continues without a quorum
//! always starts a new epoch.

use crate::{
    ring,
    rules::{Action, Rules, Steps},
    state::{Held, NONE, Node, State, Term},
};

impl Rules {
    /// Adds the steps in which `node` restarts with empty memory or starts a new epoch alone.
    pub(crate) fn fail(&self, state: &State, node: u8, steps: &mut Steps) {
        if state.crashes < self.bounds.crashes {
            let mut next = *state;
            let generation = state.node(node).generation + 1;
            *next.node_mut(node) = Node { generation, ..Node::EMPTY };
            next.crashes += 1;
            steps.push((Action::Crash { node }, next));
        }
        if state.forks < self.bounds.forks && state.count() < self.bounds.terms {
            let at = state.node(node).at;
            let (number, epoch) = if at == NONE { (0, NONE) } else { (state.term(at).number, state.term(at).epoch) };
            for number in ring::numbers(state, number, epoch) {
                self.fork(state, node, number, steps);
            }
        }
    }

    /// Starts a new epoch in term `number`, with `node` as its only member and without a vote.
    fn fork(&self, state: &State, node: u8, number: u8, steps: &mut Steps) {
        let mut next = *state;
        next.forks += 1;
        let alone = [Some(state.member(node)), None, None];
        let mut term = Term { active: true, ..Term::proposed(number, next.forks, NONE, alone) };
        state.held(node).for_each(|frame| term.log.push(frame));
        (term.base, term.from, term.acked, term.committed) =
            (term.log.len(), term.log.len(), term.log.len(), term.log.len());
        let (len, index) = (term.log.len(), next.add(term));
        let me = next.node_mut(node);
        me.enter(index, true);
        (me.leading, me.held) = (true, Held::prefix(index, len));
        steps.push((Action::Fork { node }, next));
    }
}

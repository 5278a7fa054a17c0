//! The ordered queue of everything that the driver has to do for a shard's slots.

use std::collections::VecDeque;

use crate::slot::{Effect, Output};

/// Effects that the driver has not polled yet, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Effects(VecDeque<Effect>);

impl Effects {
    pub(crate) fn push_back(&mut self, output: Output) {
        self.push(Effect::Output(output));
    }

    pub(crate) fn extend(&mut self, outputs: impl Iterator<Item = Output>) {
        self.0.extend(outputs.map(Effect::Output));
    }

    pub(crate) fn push(&mut self, effect: Effect) {
        self.0.push_back(effect);
    }

    pub(crate) fn pop(&mut self) -> Option<Effect> {
        self.0.pop_front()
    }

    /// Removes the first request to a peer and returns its id.
    #[cfg(test)]
    pub(crate) fn remove_fetch(&mut self) -> Option<u64> {
        let id =
            |effect: &Effect| if let Effect::Output(Output::Fetch { read, .. }) = effect { Some(*read) } else { None };
        let at = self.0.iter().position(|effect| id(effect).is_some())?;
        id(&self.0.remove(at)?)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

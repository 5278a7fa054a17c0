//! The ordered queue of everything that the driver has to do for a shard's slots.

use std::collections::VecDeque;

use bytes::Bytes;

use super::Output;

/// One step for a driver with a durable store. The store must apply writes in the order of these steps.
#[derive(Clone, Debug)]
pub enum Effect {
    /// See [`Output`].
    Output(Output),
    /// Store `marker` for the slot until it is replaced or the slot is forgotten, and return it in
    /// [`StoredSlot::marker`](super::StoredSlot::marker) at the next start.
    Mark {
        /// The slot.
        slot: u16,
        /// A few opaque bytes.
        marker: Bytes,
    },
    /// Call [`Slots::handle_confirmed`](super::Slots::handle_confirmed) when all earlier writes are durable, or have failed.
    Confirm {
        /// The slot that waits.
        slot: u16,
        /// Identifies this request.
        id: u64,
    },
}

/// Effects that the driver has not polled yet, oldest first.
#[derive(Debug, Default)]
pub(super) struct Effects(VecDeque<Effect>);

impl Effects {
    pub(super) fn push_back(&mut self, output: Output) {
        self.push(Effect::Output(output));
    }

    pub(super) fn extend(&mut self, outputs: impl Iterator<Item = Output>) {
        self.0.extend(outputs.map(Effect::Output));
    }

    pub(super) fn push(&mut self, effect: Effect) {
        self.0.push_back(effect);
    }

    pub(super) fn pop(&mut self) -> Option<Effect> {
        self.0.pop_front()
    }

    /// Removes the first request to a peer and returns its id.
    #[cfg(test)]
    pub(super) fn remove_fetch(&mut self) -> Option<u64> {
        let id =
            |effect: &Effect| if let Effect::Output(Output::Fetch { read, .. }) = effect { Some(*read) } else { None };
        let at = self.0.iter().position(|effect| id(effect).is_some())?;
        id(&self.0.remove(at)?)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

//! Finds the slots that this node cannot serve because of its own state.
//!
//! Invariant: a slot is never listed because of another node. A fault elsewhere must not take this node out of service.

use std::time::Instant;

use crate::slot::{Slots, open_slots::Slot};

impl Slots {
    /// The slots whose requests wait for this node although all its peers reply, and those whose log contradicts their
    /// term. A takeover lists a slot for moments, so only one that stays listed is stuck. Visits every open slot.
    pub fn unserved(&self, now: Instant) -> Vec<u16> {
        if self.cx.liveness.table().is_none() {
            return Vec::new();
        }
        let (me, is_calm) = (self.cx.config.node, self.cx.liveness.is_calm(now) && !self.cx.liveness.is_starting());
        let is_unserved = |(number, slot): &(&u16, &Slot)| {
            let owns_term = self.terms.as_owner(**number).is_some();
            match slot {
                Slot::Owner(_) => !owns_term,
                Slot::Subscriber(subscriber) => owns_term || (is_calm && subscriber.owner() == Some(me)),
            }
        };
        self.slots.iter().filter(is_unserved).map(|(number, _)| *number).collect()
    }
}

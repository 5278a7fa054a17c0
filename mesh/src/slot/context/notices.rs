//! Sends and receives the notices about stores (`wire::notice`).

use crate::{NodeId, slot::Slots, wire::notice::Notice};

impl Slots {
    pub(crate) fn handle_notice(&mut self, from: NodeId, notice: Notice) {
        match notice {
            Notice::Store { failed } => self.cx.stores.note_peer(from, failed),
            Notice::Progress => self.cx.stats.progress.note_peer(),
            Notice::Holding { slot, holding } => {
                // A peer repeats its holding for as long as it sees no owner.
                if self.cx.liveness.is_linked(from) && self.terms.is_ownerless(slot, &self.cx) {
                    self.dormant.note(slot, from, holding);
                }
            }
        }
    }
}

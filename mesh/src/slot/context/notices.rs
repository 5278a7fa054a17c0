//! Sends and receives the notices about stores (`wire::notice`).

use crate::{NodeId, slot::Slots, wire::notice::Notice};

impl Slots {
    pub(crate) fn handle_notice(&mut self, from: NodeId, notice: Notice) {
        match notice {
            Notice::Store { failed } => self.cx.stores.note_peer(from, failed),
            Notice::Progress => self.cx.stats.progress.note_peer(),
            Notice::Holding { slot, holding } => {
                self.cold_start.handle_holding(from, slot, holding, &self.terms, &self.cx)
            }
        }
    }
}

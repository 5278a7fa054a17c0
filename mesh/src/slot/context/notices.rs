//! Sends and receives the notices about stores (`wire::notice`).

use crate::{NodeId, slot::Slots, wire::notice::Notice};

/// Counts the steps of backfill here and on other nodes, by which a draining node sees that its handover advances.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    steps: u64,
    /// This node has advanced since it last notified the draining nodes.
    unreported: bool,
}

impl Progress {
    /// This node served, stored or transferred a part of a slot's history.
    pub(crate) fn advance(&mut self) {
        self.steps += 1;
        self.unreported = true;
    }

    pub(crate) fn steps(&self) -> u64 {
        self.steps
    }
}

impl Slots {
    pub(crate) fn handle_notice(&mut self, from: NodeId, notice: Notice) {
        match notice {
            Notice::Store { failed } => self.stores.note_peer(from, failed),
            Notice::Progress => self.progress.steps += 1,
            Notice::Holding { slot, holding } => {
                // A peer repeats its holding for as long as it sees no owner.
                if self.links.contains(&from) && self.is_ownerless(slot) {
                    self.dormant.note(slot, from, holding);
                }
            }
        }
    }

    /// Sends the state of the store in the lane of `slot`.
    pub(crate) fn send_store_state(&mut self, node: NodeId, slot: u16) {
        if self.stores.is_attached() {
            self.send(node, slot, Notice::Store { failed: self.stores.has_failed() }.encode());
        }
    }

    /// Sends the notices that are due at this tick.
    pub(crate) fn send_notices(&mut self) {
        let (state_due, advanced) = (self.stores.tick(), std::mem::take(&mut self.progress.unreported));
        let lane_slot = u16::from(self.config.shard);
        for node in self.current_peers() {
            if state_due {
                self.send_store_state(node, lane_slot);
            }
            if advanced && self.leaving.contains_key(&node) {
                self.send(node, lane_slot, Notice::Progress.encode());
            }
        }
    }

    /// The linked peers that read notices.
    pub(crate) fn current_peers(&self) -> Vec<NodeId> {
        self.links.iter().copied().filter(|node| self.stores.is_current(*node)).collect()
    }
}

//! Scenarios that end in a merge: disks that return late, deletions on either side, a stall while a partition
//! heals, and more than two epochs.

use super::{ClientRequest, Input, Ms, Simulation, checker::Deletion, probe};
use crate::{
    slot::log::MERGED,
    wire::message::{Control, LaneMessage},
};

impl Simulation {
    /// Kills two nodes at once. The third serves alone, and the two return with their disks in any order.
    pub(super) fn return_two_disks(&mut self) -> Option<()> {
        let stays = self.any_node();
        for at in (0..self.nodes.len()).filter(|at| *at != stays) {
            let away = 14_000 + self.rng.below(10_000);
            self.crash(at, away, false);
        }
        self.pass(12_000)?;
        self.delete(stays, 0);
        self.pass(20_000)
    }

    /// Deletes histories on both sides of a partition, and during the merge.
    pub(super) fn delete_while_partitioned(&mut self) -> Option<()> {
        self.isolate_any(14_000);
        for _ in 0..8 {
            let wait = self.rng.below(5_000);
            self.pass(wait)?;
            let (at, room) = (self.any_node(), self.index_below(self.rooms.len()));
            self.delete(at, room);
        }
        Some(())
    }

    /// Pauses a node of the majority while a partition heals, and checks that the majority's epoch continues.
    pub(super) fn stall_while_healing(&mut self) -> Option<()> {
        let before = self.owned_epochs();
        let isolated = self.isolate_any(14_000);
        let (wait, lasts) = (14_000 + self.rng.below(4_000), 800 + self.rng.below(2_200));
        self.pass(wait)?;
        let stalled = (isolated + 1 + usize::from(self.rng.below(2) == 0)) % self.nodes.len();
        self.pause(stalled, lasts);
        self.pass(20_000)?;
        if self.owned_epochs() != before {
            self.checker.report(format!("epoch: the majority had {before:x?} and has {:x?}", self.owned_epochs()));
        }
        Some(())
    }

    /// Partitions every node from all others, so that each starts an epoch. The links return at about the same time, so
    /// the target of a merge may itself merge into a third epoch.
    pub(super) fn isolate_all(&mut self) -> Option<()> {
        let spread = self.pick(&[1, 300, 3_000]);
        for a in 0..self.nodes.len() {
            for b in 0..a {
                let lasts = 10_000 + self.rng.below(spread);
                self.partition(a, b, lasts);
            }
        }
        self.pass(20_000)
    }

    /// Checks that a node accepts a merged frame only once that is durable.
    pub(super) fn check_merge_reply(&mut self, at: usize, sent: &bytes::Bytes) {
        if let Ok(LaneMessage::Control(Control::Published { slot, shard: MERGED, lineage: epoch, n, .. })) =
            LaneMessage::decode(sent)
            && self.nodes[at].store.is_queued(slot, (epoch, n))
        {
            self.checker.report(format!("node {at} accepts the merged frame {n} before it is durable"));
        }
    }

    fn owned_epochs(&self) -> std::collections::BTreeSet<(u16, u64)> {
        let owned = self.running_slots().flat_map(probe::owned_terms);
        owned.map(|(slot, term)| (slot, term.id.lineage)).collect()
    }

    fn isolate_any(&mut self, lasts: Ms) -> usize {
        let at = self.any_node();
        (0..self.nodes.len()).filter(|other| *other != at).for_each(|other| self.partition(at, other, lasts));
        at
    }

    pub(super) fn delete(&mut self, at: usize, room: usize) {
        let request_id = self.new_request(ClientRequest::Delete(self.checker.deletions.len()), 0);
        self.checker.deletions.push(Deletion { room, sent: self.now, acked: None, destroyed: false });
        self.input(at, Input::Delete { room, request_id });
    }
}

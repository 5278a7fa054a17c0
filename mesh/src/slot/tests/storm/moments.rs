//! Faults aimed at protocol states that last only milliseconds, which random timing hits too rarely.
//!
//! Invariant: such a state is found by polling the nodes' term states every `TICK`, without changing them.

use super::{
    Ms, Storm, TICK,
    probe::{self, Copying},
    runs::{OWNER, REPLICA, WITNESS},
};
use crate::slot::context::lane_of;

/// The longest wait for the targeted state.
const MOST: Ms = 8_000;
/// The lane that carries the heartbeats of a single-shard node.
const BEATS: u8 = 0;
/// Longer than the five seconds between the acks of an idle replica.
const UNHEARD: Ms = 6_000;

impl Storm {
    /// Starts a fourth node, and calls `strike` once the replica of a moving slot is in the state that `point` selects.
    pub(super) fn while_copied(&mut self, point: fn(&Copying) -> bool, strike: fn(&mut Storm, &Copying)) {
        self.plan.ends_with = 4;
        self.start(3);
        let end = self.now + MOST;
        while self.now < end {
            if !self.pass(TICK) {
                return;
            }
            let copying = self.nodes.iter().filter_map(|node| node.slots.as_ref()).find_map(probe::copying);
            if let Some(copying) = copying.filter(point) {
                strike(self, &copying);
                self.count("moments");
                break;
            }
        }
        self.pass(16_000);
    }

    /// Pauses the owner for about as long as the replica's failover timeout, or a little longer.
    pub(super) fn pause_briefly(&mut self, copying: &Copying) {
        let lasts = 900 + self.rng.below(900);
        self.pause(copying.owner, lasts);
    }

    /// Makes a replica that its owner has not contacted propose the witness as owner. The owner's messages then arrive
    /// before the witness's vote. The owner must not commit on the strength of that replica.
    pub(super) fn let_hear_late(&mut self, copying: &Copying) {
        let Some(witness) = copying.witness else { return };
        self.cut(copying.owner, copying.replica, 1_200);
        self.cut(copying.owner, witness, 1_900);
        self.cut_way(witness, copying.replica, 1_900);
    }

    /// Drains the witness, whose vote creates a term with a new witness. A full lane keeps the replica from learning of
    /// that term, so its acks are for the previous term and must not count.
    pub(super) fn drain_unheard(&mut self) {
        let [owner, replica, witness] = [OWNER, REPLICA, WITNESS].map(|seat| self.seated(seat));
        let lane = lane_of(self.rooms[0].slot());
        // Without heartbeats the replica would consider its owner dead.
        if lane == BEATS || !self.some_moment() {
            return;
        }
        self.nodes[owner].full.insert((replica, lane), u32::MAX);
        self.cut_way(witness, replica, UNHEARD);
        self.drain(witness, Ms::MAX);
        if self.pass(UNHEARD) {
            self.nodes[owner].full.clear();
            self.pass(9_000);
        }
    }

    /// Partitions the replica set from the other nodes, which start the epoch that will win. The owner reconnects
    /// first, and its merge is delayed. Until the merge completes, no subscriber may switch to the epoch in which those
    /// frames will be delivered as new.
    pub(super) fn halve(&mut self) {
        let seats = [OWNER, REPLICA, WITNESS].map(|seat| self.seated(seat));
        let others: Vec<usize> = (0..self.nodes.len()).filter(|at| !seats.contains(at)).collect();
        if !self.some_moment() {
            return;
        }
        let lasts = 8_000 + self.rng.below(2_000);
        for (at, other) in seats.iter().flat_map(|at| others.iter().map(|other| (*at, *other))) {
            self.cut(at, other, if at == seats[OWNER] { lasts } else { lasts + MOST });
        }
        let end = self.now + lasts + MOST;
        while self.now < end && !self.nodes[seats[OWNER]].slots.as_ref().is_some_and(probe::brings) {
            if !self.pass(TICK) {
                return;
            }
        }
        self.count(if self.now < end { "moments" } else { "missed moments" });
        self.network.cuts.clear();
        for other in others {
            self.cut_way(seats[OWNER], other, 2_500);
        }
        self.pass(6_000);
    }
}

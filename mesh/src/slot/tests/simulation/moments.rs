//! Faults aimed at protocol states that last only milliseconds, which random timing hits too rarely.
//!
//! Invariant: such a state is found by polling the nodes' term states every `TICK`, without changing them.

use super::{
    Ms, Simulation, TICK,
    probe::{self, BackfillProbe},
    runs::{OWNER, REPLICA, WITNESS},
};
use crate::slot::context::lane_of;

/// The longest wait for the targeted state.
const WAIT_MAX: Ms = 8_000;
/// The lane that carries the heartbeats of a single-shard node.
const HEARTBEAT_LANE: u8 = 0;
/// Longer than the five seconds between the acks of an idle replica.
const PAST_IDLE_ACK: Ms = 6_000;

impl Simulation {
    /// Starts a fourth node, and calls `strike` once the replica of a moving slot is in the state that `point` selects.
    pub(super) fn during_backfill(
        &mut self,
        point: fn(&BackfillProbe) -> bool,
        strike: fn(&mut Simulation, &BackfillProbe),
    ) -> Option<()> {
        self.plan.ends_with = 4;
        self.start(3);
        let end = self.now + WAIT_MAX;
        while self.now < end {
            self.pass(TICK)?;
            let copying = self.running_slots().find_map(probe::copying);
            if let Some(copying) = copying.filter(point) {
                strike(self, &copying);
                self.count("moments");
                break;
            }
        }
        self.pass(16_000)
    }

    /// Pauses the owner for about as long as the replica's failover timeout, or a little longer.
    pub(super) fn pause_briefly(&mut self, copying: &BackfillProbe) {
        let lasts = 900 + self.rng.below(900);
        self.pause(copying.owner, lasts);
    }

    /// Makes a replica that its owner has not contacted propose the witness as owner. The owner's messages then reach
    /// the replica before the witness's vote does, and the replica must not ack them.
    pub(super) fn delay_owner_contact(&mut self, copying: &BackfillProbe) {
        let Some(witness) = copying.witness else { return };
        self.partition(copying.owner, copying.replica, 1_200);
        self.partition(copying.owner, witness, 1_900);
        self.partition_one_way(witness, copying.replica, 1_900);
    }

    /// Drains the witness, whose vote creates a term with a new witness. A full lane keeps the replica from learning of
    /// that term, so its acks are for the previous term and must not count.
    pub(super) fn drain_witness_unnoticed(&mut self) -> Option<()> {
        let [owner, replica, witness] = [OWNER, REPLICA, WITNESS].map(|role| self.node_in_role(role));
        let lane = lane_of(self.rooms[0].slot());
        // Skip the fault if it would block the heartbeat lane, because the replica would then consider its owner dead.
        if lane == HEARTBEAT_LANE {
            return Some(());
        }
        self.run_random_time()?;
        self.nodes[owner].full.insert((replica, lane), u32::MAX);
        self.partition_one_way(witness, replica, PAST_IDLE_ACK);
        self.drain(witness, Ms::MAX);
        self.pass(PAST_IDLE_ACK)?;
        self.nodes[owner].full.clear();
        self.pass(9_000)
    }

    /// Partitions the replica set from the other nodes, which start the epoch that will win the merge. The owner
    /// reconnects first, and its merge is delayed. No subscriber may switch to the winning epoch before the merge
    /// completes, or it would receive the merged frames again.
    pub(super) fn partition_in_halves(&mut self) -> Option<()> {
        let replica_set = [OWNER, REPLICA, WITNESS].map(|role| self.node_in_role(role));
        let others: Vec<usize> = (0..self.nodes.len()).filter(|at| !replica_set.contains(at)).collect();
        self.run_random_time()?;
        let lasts = 8_000 + self.rng.below(2_000);
        for (at, other) in replica_set.iter().flat_map(|at| others.iter().map(|other| (*at, *other))) {
            self.partition(at, other, if at == replica_set[OWNER] { lasts } else { lasts + WAIT_MAX });
        }
        let end = self.now + lasts + WAIT_MAX;
        while self.now < end && !self.nodes[replica_set[OWNER]].slots.as_ref().is_some_and(probe::is_merging) {
            self.pass(TICK)?;
        }
        self.count(if self.now < end { "moments" } else { "missed moments" });
        self.network.blocked.clear();
        for other in others {
            self.partition_one_way(replica_set[OWNER], other, 2_500);
        }
        self.pass(6_000)
    }
}

//! Faults at a moment that lasts for some milliseconds: one chosen at random hits it too seldom.
//!
//! Invariant: a moment is found by looking every `TICK` at what seats there are, and nothing else is asked of the machine.

use super::{
    Ms, Storm, TICK,
    probe::{self, Copying},
    runs::{OWNER, REPLICA, WITNESS},
};
use crate::slot::context::lane_of;

/// The longest that a moment is waited for.
const MOST: Ms = 8_000;
/// The lane in which nodes of one shard say that they live.
const BEATS: u8 = 0;
/// A replica says every five seconds where it stands.
const UNHEARD: Ms = 6_000;

impl Storm {
    /// Another node joins. Once the replica of a slot that moves to it is at that point, the slot's owner is struck.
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

    /// For a moment longer than a replica waits.
    pub(super) fn pause_briefly(&mut self, copying: &Copying) {
        let lasts = 900 + self.rng.below(900);
        self.pause(copying.owner, lasts);
    }

    /// The replica, which has not heard its owner, lets the witness take over. Then it hears the owner after all, and the witness'
    /// answer comes later still: what the owner shows until then must not depend on it.
    pub(super) fn let_hear_late(&mut self, copying: &Copying) {
        let Some(witness) = copying.witness else { return };
        self.cut(copying.owner, copying.replica, 1_200);
        self.cut(copying.owner, witness, 1_900);
        self.cut_way(witness, copying.replica, 1_900);
    }

    /// The witness leaves, and with its vote another follows it. The replica hears nothing of that term: what its owner sends finds
    /// the lane full. What it says itself is of the term before, and must not count.
    pub(super) fn drain_unheard(&mut self) {
        let [owner, replica, witness] = [OWNER, REPLICA, WITNESS].map(|seat| self.seated(seat));
        let lane = lane_of(self.rooms[0].slot());
        // Without the beats the replica would take its owner for dead.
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

    /// Those who have seats are cut off from the others, who begin a lineage that will stay. The owner finds them first, and what it
    /// brings is long on its way: until it is there, nobody who follows the owner may go over to where it will be news.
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

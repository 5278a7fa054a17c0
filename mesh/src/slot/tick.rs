//! Time: what waits is tried again or given up, what lingers ends, what is past retention is forgotten.
//!
//! Invariants: one deadline for all (`poll_timeout`), none is cancelled; a tick touches only slots where something waits,
//! and one sixteenth of the others per second.

use std::time::Instant;

use super::{Slots, context::lane_of};
use crate::wire::message::Control;

impl Slots {
    /// When `handle_timeout` wants to be called.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let retries = self.cx.timers.retries().filter_map(|number| self.slots.follower(number)?.retry_at());
        let others = [self.cx.timers.poll_timeout(), self.presence.poll_timeout(), self.cx.pace.poll_timeout()];
        retries.chain(others.into_iter().flatten()).min()
    }

    /// Does what is due.
    pub fn handle_timeout(&mut self, now: Instant, now_ms: u64) {
        self.tick(now, now_ms);
        let numbers: Vec<u16> = self.cx.timers.retries().collect();
        for number in numbers {
            self.retry(number, now, now_ms);
        }
        self.wake_presence(now, now_ms);
        if let Some(sweep) = self.cx.timers.begin_sweep(self.cx.config.shards, now) {
            self.slots.sweep(sweep, now, now_ms, &mut self.cx);
            self.tell_resync();
        }
    }

    fn retry(&mut self, number: u16, now: Instant, now_ms: u64) {
        let lineage = self.terms.lineage_of(number);
        if let Some(follower) = self.slots.follower_mut(number) {
            let Some(joins) = follower.retry(lineage, now, &mut self.cx) else { return };
            for (room, join) in joins {
                self.join(&room, join, now, now_ms);
            }
        }
        self.cx.timers.remove_retry(number);
        if let Some(follower) = self.slots.follower_mut(number) {
            follower.end_retry(now, &mut self.cx);
        }
    }

    /// Peers that lost frames are told in the lane that was full, until one telling gets through.
    fn tell_resync(&mut self) {
        let (shard, of) = (self.cx.config.shard, self.cx.config.shards);
        for (node, lane) in self.cx.pace.take_overflows() {
            self.cx.send(node, u16::from(lane), Control::Resync { shard, of, lane }.encode());
            self.cx.send_store_state(node, u16::from(lane));
            // A new term may have been among what was lost, and then it follows somebody who leads no more.
            self.terms.say_terms(node, |number| lane_of(number) == lane, &mut self.cx);
            self.advertise(node, |number| lane_of(number) == lane);
        }
    }
}

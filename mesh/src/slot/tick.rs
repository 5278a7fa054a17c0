//! Time: what waits is tried again or given up, what lingers ends, what is past retention is forgotten.
//!
//! Invariants: one deadline for all (`poll_timeout`), none is cancelled; a tick touches only slots where something waits,
//! and one sixteenth of the others per second.

use std::time::Instant;

use super::{
    Answer, Ask, Slots,
    context::{RETRY, Sweep, lane_of},
    log::UNREACHABLE,
    pubsub::{Follower, Slot, expire_leases},
    read::PendingJoin,
};
use crate::{room::RoomKey, wire::message::Control};

impl Slots {
    /// When `handle_timeout` wants to be called.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let retries = self.cx.timers.retries().filter_map(|number| match self.slots.get(number) {
            Some(Slot::Follower(follower)) => follower.retry_at,
            Some(Slot::Owner(_)) | None => None,
        });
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
            self.sweep(sweep, now, now_ms);
            self.tell_resync();
        }
    }

    /// Something waits in this slot from now on.
    pub(crate) fn attend(&mut self, number: u16, now: Instant) {
        if let Some(follower) = self.slots.follower_mut(number) {
            follower.retry_at.get_or_insert(now + RETRY);
            self.cx.timers.add_retry(number);
        }
    }

    fn retry(&mut self, number: u16, now: Instant, now_ms: u64) {
        let Some(follower) = self.slots.follower_mut(number) else {
            self.cx.timers.remove_retry(number);
            return;
        };
        if follower.retry_at.is_some_and(|at| at > now) {
            return;
        }
        let given_up = give_up(follower, now);
        let dropped = end_lingers(follower, now);
        let all = std::mem::take(&mut follower.again);
        let asking = follower.due_to_ask(all, now);
        follower.retry_at = None;
        for (ask, answer) in given_up {
            self.cx.outputs.answer(ask, answer);
        }
        for room in dropped {
            if let Some((owner, _)) = self.reachable(number) {
                self.cx.send(owner, number, Control::InterestDrop { room: room.as_bytes() }.encode());
            }
        }
        for room in asking {
            self.announce(number, &room, now);
        }
        self.resend(number, all, now);
        for (room, joins) in self.ready_joins(number) {
            for join in joins {
                self.join(&room, join, now, now_ms);
            }
        }
        self.settle(number, now);
    }

    /// Keeps the slot under attention as long as something waits in it.
    fn settle(&mut self, number: u16, now: Instant) {
        let waiting = match self.slots.get(number) {
            Some(Slot::Follower(follower)) => {
                follower.is_waiting() || follower.rooms.values().any(|room| room.linger_until.is_some())
            }
            Some(Slot::Owner(_)) | None => false,
        };
        self.cx.timers.remove_retry(number);
        if waiting {
            self.attend(number, now);
        }
    }

    fn sweep(&mut self, sweep: Sweep, now: Instant, now_ms: u64) {
        for (number, slot) in self.slots.iter_mut() {
            match slot {
                _ if !sweep.includes(*number) => {}
                Slot::Owner(owner) => owner.sweep(&self.cx.config.limits, now, now_ms),
                Slot::Follower(follower) => expire_leases(&mut follower.leases, now),
            }
        }
        self.tell_digests(|number| sweep.includes(number));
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

/// Publishes and joins whose patience is over.
fn give_up(follower: &mut Follower, now: Instant) -> Vec<(Ask, Answer)> {
    let mut answers = follower.unanswered.give_up(now);
    for room in follower.rooms.values_mut() {
        let (over, waiting): (Vec<PendingJoin>, Vec<PendingJoin>) =
            std::mem::take(&mut room.joins).into_iter().partition(|join| join.deadline <= now);
        room.joins = waiting;
        answers.extend(over.into_iter().map(|join| (join.ask, Answer::Joined(Err(UNREACHABLE)))));
    }
    answers
}

/// Rooms nobody came back to.
fn end_lingers(follower: &mut Follower, now: Instant) -> Vec<RoomKey> {
    let over = follower.rooms.iter().filter(|(_, room)| {
        room.shards.is_empty() && room.joins.is_empty() && room.linger_until.is_some_and(|until| until <= now)
    });
    let over: Vec<RoomKey> = over.map(|(key, _)| key.clone()).collect();
    for room in &over {
        follower.rooms.remove(room);
    }
    over
}

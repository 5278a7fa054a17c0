//! Timers: runs the failover checks, retries or times out pending requests, ends unused subscriptions, and evicts
//! expired data.
//!
//! Invariants:
//! - All timers share one deadline (`poll_timeout`).
//! - Ticks and retries visit only the slots with pending work. A *sweep* runs once per second, and visits one sixteenth
//!   of all slots.
//! - While no slot has work and all peers are responsive, a shard ticks only to send heartbeats. Two shards are enough
//!   to send them, so the other shards *sleep*: they tick only at a sweep, and before they handle an input.

use std::time::Instant;

use super::{
    Slots,
    context::lane_of,
    election::{check_owner, check_replica, rest},
    open_slots::Slot,
    pubsub::send_digests,
    terms::{Role, Transition, WAITING_TICKS},
};
use crate::{NodeId, wire::message::Control};

/// Ticks between checks that each presence list has its slot's current owner, which can change through a timeout alone
/// unless all slots are at rest.
const PRESENCE_TICKS: u32 = 5;

impl Slots {
    /// When `handle_timeout` must be called next.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let timers = self.cx.timers.poll_timeout(|| self.needs_ticks());
        [timers, self.presence.poll_timeout(), self.cx.pace.poll_timeout()].into_iter().flatten().min()
    }

    /// If this idle shard is skipping its periodic ticks, the time after which the driver must call `handle_timeout`
    /// before it passes any input. Otherwise `None`.
    pub fn skipped_tick(&self) -> Option<Instant> {
        self.cx.timers.skipped_tick()
    }

    /// Whether the driver must wake the idle shards, which skip their ticks, after each `handle_timeout` of this shard.
    /// They have to tick while a peer may be failing.
    pub fn wakes_other_shards(&self) -> bool {
        self.cx.config.shard <= 1 && self.cx.timers.is_alert()
    }

    /// Whether this shard has work for its periodic tick besides sending heartbeats, even if all peers are responsive.
    fn needs_ticks(&self) -> bool {
        self.terms.needs_ticks()
            || self.reads.needs_ticks()
            || self.backfill.needs_ticks()
            || self.sorting.needs_ticks()
            || self.cx.stores.needs_ticks()
            || self.cx.outputs.has_gaps()
            || !self.cx.announcements.is_empty()
            || !self.cold_start.dormant().is_empty()
    }

    /// Runs the timers that are due.
    pub fn handle_timeout(&mut self, now: Instant, now_ms: u64) {
        self.tick(now, now_ms);
        for number in self.cx.timers.take_retries(now) {
            self.retry(number, now, now_ms);
        }
        self.presence.handle_timeout(now);
        self.perform_presence(now, now_ms);
        if let Some(sweep) = self.cx.timers.begin_sweep(self.cx.config.shards, now) {
            self.cx.outputs.shrink();
            self.slots.sweep(sweep, now, now_ms, &self.cx);
            self.terms.sweep(sweep, now, now_ms, &self.cx);
            self.report_evictions(|slot| sweep.includes(slot));
            send_digests(sweep, &self.slots, &mut self.cx);
            rest::audit(sweep, &mut self.terms, &mut self.cx);
            self.send_resyncs();
            self.sweep_sorting();
        }
    }

    /// Runs the periodic checks of the slots that need one, if a tick is due.
    fn tick(&mut self, now: Instant, now_ms: u64) {
        self.cx.timers.set_time(now, now_ms);
        if !self.cx.begin_tick(now) {
            return;
        }
        if !self.cx.liveness.is_calm(now) || self.cx.stores.any_has_failed() || !self.cold_start.dormant().is_empty() {
            self.terms.active_mut().activate_all();
        }
        let active = self.terms.active_mut().begin_tick(|number| self.cx.timers.every(WAITING_TICKS.into(), number));
        #[cfg(test)]
        rest::assert_none_is_missed(&mut self.terms, &self.slots, &self.backfill, &self.cx);
        let numbers: Vec<u16> = active.iter().copied().filter(|number| self.terms.contains(*number)).collect();
        self.moves.recount(&numbers, &self.terms);
        for number in &numbers {
            self.tick_slot(*number, now, now_ms);
        }
        self.tick_dormant(now, now_ms);
        self.tick_sorting(&numbers);
        for number in &active {
            if self.slots.subscriber(*number).is_some() {
                self.open_or_subscribe(*number);
            }
        }
        self.backfill.request_backfill_pages(&self.terms, &mut self.cx);
        self.reads.expire(now, &mut self.cx.outputs);
        for number in &numbers {
            if let Some(owner_state) = self.terms.as_owner_mut(*number) {
                owner_state.backlog_mut().expire_deferred(now, &mut self.cx.outputs);
            }
        }
        for (room, requester) in self.reads.take_retries() {
            self.read_again(&room, requester, now, now_ms);
        }
        self.cx.timers.end_tick();
        if rest::update_activity(&active, &mut self.terms, &self.slots, &self.backfill, &self.cx) {
            self.terms.note_owners_unsettled();
        }
        let is_recheck_due = self.cx.timers.every(PRESENCE_TICKS, 0) && self.terms.take_owners_unsettled();
        let may_differ = self.terms.take_owners_changed() || is_recheck_due;
        if may_differ && self.presence.has_stale_owner(|slot| self.owner_of(slot)) {
            self.reassign_presence(now, now_ms);
        }
        let has_work = self.needs_ticks();
        self.cx.choose_idle_pace(!self.terms.is_empty(), has_work, now);
    }

    /// Runs the check that belongs to this node's role in the slot, and acts on its result.
    fn tick_slot(&mut self, number: u16, now: Instant, now_ms: u64) {
        if let Some(mut owner) = self.owner(number) {
            owner.expire_publishes(now);
        }
        let Slots { terms, slots, backfill, cold_start, cx, .. } = self;
        let Some(state) = terms.get(number).filter(|_| !cx.liveness.is_stopping(now)) else { return };
        let transition = match state.role {
            Role::Owner(_) => check_owner(number, terms, slots, now, cx),
            Role::Replica(_) => check_replica(number, terms, backfill, now, cx),
            // The owner and the replica are gone, so the copy that this witness kept is the last one. Continue from it
            // in a new epoch.
            Role::Observer(Some(_)) if terms.is_ownerless(number, cx) => Transition::NewEpoch,
            Role::Observer(Some(_)) => Transition::Stay,
            Role::Observer(None) => {
                let owner = state.term.triple.owner;
                let gone = cx.liveness.is_gone(owner);
                if let Some(other) = terms.rival(number).filter(|_| gone) {
                    // The owner died before it could merge its frames, so enter the competing epoch now.
                    terms.observe_term(number, other.triple.owner, other, slots, now, cx)
                } else {
                    if gone && terms.is_ownerless(number, cx) {
                        cold_start.handle_orphaned(number, cx);
                    }
                    backfill.tick_offer(number, owner, now, terms, cx);
                    Transition::Stay
                }
            }
        };
        self.apply(number, transition, now, now_ms);
    }

    /// Advertises the slots that have history but no owner, and opens those that this node was chosen to own.
    fn tick_dormant(&mut self, now: Instant, now_ms: u64) {
        let peers = Vec::from_iter(self.cx.liveness.linked());
        for number in self.cold_start.begin_tick() {
            if self.cold_start.tick_slot(number, &peers, &self.terms, &mut self.cx) {
                self.open_ownerless(number, now, now_ms);
            }
        }
    }

    /// Retries the requests that are waiting for the slot's owner, and serves the joins whose subscription is live
    /// again.
    fn retry(&mut self, number: u16, now: Instant, now_ms: u64) {
        let epoch = self.terms.epoch_of(number);
        if let Some(subscriber) = self.slots.subscriber_mut(number) {
            let Some(joins) = subscriber.retry(epoch, now, &mut self.cx) else { return };
            for (room, join) in joins {
                self.join(&room, join, now, now_ms);
            }
        }
        if let Some(subscriber) = self.slots.subscriber_mut(number) {
            subscriber.end_retry(now, &mut self.cx);
        }
    }

    /// Sends a resync request in each lane that dropped frames. If that send fails too, it is repeated at the next
    /// sweep.
    fn send_resyncs(&mut self) {
        let (shard, of) = (self.cx.config.shard, self.cx.config.shards);
        for (node, lane) in self.cx.pace.take_overflows() {
            self.cx.send(node, u16::from(lane), Control::Resync { shard, of, lane }.encode());
            self.cx.send_store_state(node, u16::from(lane));
            // A new term may have been among the dropped frames, which would leave the peer subscribed to a former
            // owner.
            self.terms.send_terms(node, |number| lane_of(number) == lane, &mut self.cx);
            self.cold_start.advertise(node, |number| lane_of(number) == lane, &mut self.cx);
        }
    }

    /// Updates the lane backlogs. Call this at the end of each event loop iteration, after its frames were queued.
    /// `queued` returns the bytes waiting in a lane, or 0 if there is no link. Slots that were waiting for capacity
    /// continue, so there may be new outputs.
    pub fn update_lanes(&mut self, queued: impl Fn(NodeId, u8) -> usize, now: Instant, now_ms: u64) {
        for (number, served) in self.cx.pace.begin_round(queued, now) {
            let outputs = self.cx.outputs.len();
            match self.slots.get_mut(number) {
                Some(Slot::Owner(_)) => self.flush(number, now_ms),
                Some(Slot::Subscriber(subscriber)) => {
                    subscriber.resume(self.terms.epoch_of(number), now, &mut self.cx);
                }
                None => {}
            }
            if self.cx.outputs.len() == outputs {
                self.cx.pace.keep_turn(number, served);
            }
        }
        self.cx.pace.end_round(now);
    }
}

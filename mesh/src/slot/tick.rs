//! Time: what waits is tried again or given up, what lingers ends, what is past retention is forgotten.
//!
//! Invariants: one deadline for all (`poll_timeout`), none is cancelled; a tick touches only slots where something waits,
//! and one sixteenth of the others per second.

use std::time::Instant;

use super::{
    Scanned, Slots,
    context::{Due, Scanner, lane_of},
    election::{Role, Transition, check_owner, check_replica},
    pubsub::say_leases,
    replication::serve_scanned,
};
use crate::wire::{
    message::Control,
    triple::{Life, Say, TermId},
};

/// In every so many looks it is made sure that presence has the right owners: what is known of nodes may change by itself.
const PRESENCE_TICKS: u32 = 5;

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
        self.presence.handle_timeout(now);
        self.perform_presence(now, now_ms);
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
            self.cold_start.advertise(node, |number| lane_of(number) == lane, &mut self.cx);
        }
    }

    /// The store's reply to `Output::Scan`; `None` = it could not read.
    pub fn handle_scanned(&mut self, scan: u64, scanned: Option<Scanned>, now: Instant, now_ms: u64) {
        match self.cx.scans.finish(scan) {
            Some(Scanner::Peer(request, slot)) => serve_scanned(request, slot, scanned, &mut self.cx),
            Some(Scanner::Merge(number)) => self.handle_merge_scanned(number, scanned, now, now_ms),
            Some(Scanner::Recall(number)) => self.handle_recalled(number, scanned, now, now_ms),
            None => {}
        }
    }

    /// Says what a turn has brought: acks to owners, to replicas what was shown, and to lessees who wants their rooms.
    pub(crate) fn say_due(&mut self) {
        let (mut acks, shown) = (self.cx.outputs.take_due(Due::Ack), self.cx.outputs.take_due(Due::Commit));
        if self.cx.stores.has_acks_to_release() {
            acks.append(&mut self.cx.stores.release_acks());
        }
        for number in acks {
            if let Some(seat) = self.terms.get_mut(number) {
                seat.send_ack(number, &mut self.cx);
            }
        }
        for number in shown {
            if let Some(mut owner) = self.owner(number) {
                owner.send_commit();
            }
        }
        for number in self.cx.outputs.take_due(Due::Leases) {
            let Some(book) = self.slots.book_mut(number) else { continue };
            self.occupancy.compare(number, book);
            say_leases(book, &mut self.cx);
        }
    }

    /// The replica holds frames, or the witness knows us.
    pub(crate) fn handle_ack(
        &mut self,
        number: u16,
        from: Life,
        id: TermId,
        (n, whole): (Option<u64>, bool),
        now: Instant,
        now_ms: u64,
    ) {
        let Some(seat) = self.terms.get_mut(number) else { return };
        let term = seat.term;
        if term.id != id {
            // It missed something.
            return self.cx.say(number, from, Say::Exists(term));
        }
        if let Role::Watches(kept) = &mut seat.role {
            // Once the new replica has all, nobody needs what we had as the replica before it.
            let released = whole && term.triple.replica == Some(from);
            return *kept = kept.take().filter(|_| !released);
        }
        let Some(caught_up) = self.owner(number).and_then(|mut owner| owner.record_ack(from, n, whole)) else { return };
        self.flush(number, now_ms);
        if caught_up {
            self.continue_moves(number, now, now_ms);
        }
    }

    /// The store's reply to [`Effect::Confirm`].
    pub fn handle_confirmed(&mut self, slot: u16, id: u64, durable: bool) {
        self.backfill.handle_confirmed(slot, id, durable, &mut self.terms, &mut self.cx);
    }

    /// The running store lost an unknown part of its content. Replicas here fetch their slots again, and owners hand theirs
    /// over to a replica that is in sync.
    pub fn handle_store_loss(&mut self) {
        self.backfill.handle_store_loss(&mut self.terms, &mut self.cx);
    }

    /// Looks at all seats.
    pub(crate) fn tick(&mut self, now: Instant, now_ms: u64) {
        self.cx.timers.set_time(now, now_ms);
        if !self.cx.begin_tick(now) {
            return;
        }
        self.moves.recount(&self.terms);
        let numbers: Vec<u16> = self.terms.iter().map(|(number, _)| *number).collect();
        for number in numbers {
            self.tend(number, now, now_ms);
        }
        self.tend_dormant(now, now_ms);
        let unled: Vec<u16> = self.slots.followers().map(|(number, _)| number).collect();
        for number in unled {
            self.open_or_follow(number);
        }
        self.backfill.ask_for_copies(&self.terms, &mut self.cx);
        self.reads.give_up(&mut self.terms, now, &mut self.cx.outputs);
        for (room, asker) in self.reads.take_retries() {
            self.read_again(&room, asker, now, now_ms);
        }
        self.cx.timers.end_tick();
        let look = self.terms.take_owners_changed() || self.cx.timers.every(PRESENCE_TICKS, 0);
        if look && self.presence.is_misled(|slot| self.owner_of(slot)) {
            self.reassign_presence(now, now_ms);
        }
    }

    /// Runs the check that belongs to this node's role in the slot, and acts on its result.
    fn tend(&mut self, number: u16, now: Instant, now_ms: u64) {
        if let Some(mut owner) = self.owner(number) {
            owner.give_up_publishes(now);
        }
        let Slots { terms, slots, backfill, cold_start, cx, .. } = self;
        let Some(seat) = terms.get(number).filter(|_| !cx.liveness.is_stopping(now)) else { return };
        let transition = match seat.role {
            Role::Leads(_) => check_owner(number, terms, slots, now, cx),
            Role::Copies(_) => check_replica(number, terms, backfill, now, cx),
            // Nobody else has these frames.
            Role::Watches(Some(_)) if terms.is_ownerless(number, cx) => Transition::NewLineage,
            Role::Watches(Some(_)) => Transition::Stay,
            Role::Watches(None) => {
                let owner = seat.term.triple.owner;
                let gone = cx.liveness.is_gone(owner);
                if let Some(other) = terms.rival(number).filter(|_| gone) {
                    // Whoever was to bring its frames there will not.
                    terms.hear(number, other.triple.owner, other, slots, now, cx)
                } else {
                    if gone && terms.is_ownerless(number, cx) {
                        cold_start.handle_orphaned(number, cx);
                    }
                    backfill.tend_offer(number, owner, now, terms, cx);
                    Transition::Stay
                }
            }
        };
        self.apply(number, transition, now, now_ms);
    }
}

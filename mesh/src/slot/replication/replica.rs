//! Two copies: what the owner stamps is kept by the replica before anybody is shown it (`semantics.md` 3, release rule).
//!
//! Invariants: frames reach the replica in the order of `n`, in the lane in which the term was begun; an ack counts in the
//! term in which it was given; acks and what was shown are said once at the end of a turn, however many frames they are for;
//! the replica gives to its store what was shown, never the tail.

use std::time::Instant;

use bytes::Bytes;

use crate::{
    NodeId,
    slot::{
        Slots,
        context::Due,
        election::{Role, Seat, Source},
        pubsub::say_leases,
    },
    wire::{
        message::Frame,
        triple::{Life, Say, Term, TermId, plain},
    },
};

impl Slots {
    /// The owner of our term says where it goes on from. What is held and agrees is kept; else the copy is made anew. Whether it was
    /// heard for the first time.
    pub(crate) fn meet(&mut self, number: u16, from: Life, term: &Term, at: (u64, TermId), base: u64) -> bool {
        let me = self.cx.me();
        let Some(seat) = self.terms.get_mut(number) else { return false };
        if seat.term != *term || term.triple.owner != from {
            let newer = seat.term;
            self.cx.say(number, from, Say::Exists(newer));
            return false;
        }
        if seat.let_take_over(me) {
            return false;
        }
        let first = matches!(&seat.role, Role::Copies(copy) if !copy.met);
        if first {
            self.begin_copy(number, term.id, at, base);
        }
        if term.triple.has(me) {
            self.cx.outputs.schedule(Due::Ack, number);
        }
        first
    }

    /// A frame to keep.
    pub(crate) fn handle_keep(&mut self, from: NodeId, id: TermId, frame: Frame, bytes: Bytes) {
        let number = frame.slot;
        let Some(seat) = self.terms.get_mut(number) else { return };
        let owner = seat.term.triple.owner;
        if seat.term.id != id || owner.node != from {
            if seat.term.id.lineage == id.lineage && seat.term.id.number > id.number {
                let term = seat.term;
                self.cx.say_to(number, from, Say::Exists(term));
            }
            return;
        }
        if let Some(copy) = seat.copy_mut().filter(|copy| copy.met)
            && let Some(book) = &mut copy.book
        {
            book.take(frame, bytes, id);
            copy.look();
            self.cx.outputs.schedule(Due::Ack, number);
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

    /// The owner has shown frames.
    pub(crate) fn handle_shown(&mut self, number: u16, from: Life, id: TermId, n: u64, now: Instant, now_ms: u64) {
        // Until a replica has met this owner, the uncommitted frames of its book may differ from the owner's.
        let is_unmet = |seat: &Seat| matches!(&seat.role, Role::Copies(copy) if !copy.met);
        let said = |seat: &&Seat| seat.term.id == id && seat.term.triple.owner == from && !is_unmet(seat);
        if self.terms.get(number).filter(said).is_some() {
            self.note_shown(number, n, now, now_ms);
        }
    }

    /// Frames up to there were shown: they are history here, too.
    pub(crate) fn note_shown(&mut self, number: u16, n: u64, now: Instant, now_ms: u64) {
        let limits = self.cx.config.limits.clone();
        let Some(book) = self.terms.get_mut(number).and_then(Seat::held_mut) else { return };
        while let Some(tailed) = book.show_next(n, &limits, now_ms) {
            book.remember(&tailed.frame, now);
            if limits.kept(&tailed.frame.room).size > 0 {
                if let Some(held) = self.pasts.get_mut(&number) {
                    held.push(tailed.frame);
                    continue;
                }
                let bytes = plain(&tailed.keep);
                self.cx.disk.append(tailed.frame, bytes, &mut self.cx.outputs);
            }
        }
    }

    /// Commits what the replica has acknowledged, then serves the reads that waited for that.
    pub(crate) fn release_tail(&mut self, number: u16, now_ms: u64) {
        let Some(mut owner) = self.owner(number) else { return };
        if owner.commit(now_ms) {
            let early = owner.take_deferred();
            self.answer_early(early);
        }
    }

    /// Says what a turn has brought: acks to owners, to replicas what was shown, and to lessees who wants their rooms.
    pub(crate) fn say_due(&mut self) {
        let (mut acks, shown) = (self.cx.outputs.take_due(Due::Ack), self.cx.outputs.take_due(Due::Commit));
        if self.cx.stores.has_acks_to_release() {
            acks.append(&mut self.cx.stores.release_acks());
        }
        for number in acks {
            let Some(seat) = self.terms.get_mut(number) else { continue };
            let term = seat.term;
            let (n, whole, tell) = match &mut seat.role {
                Role::Copies(_) if self.cx.stores.withholds(number) => continue,
                Role::Copies(copy) => {
                    let n = copy.book.as_ref().filter(|_| copy.met).map(|book| book.n);
                    let tell = copy.met && copy.is_in_sync() && copy.source == Source::Owner;
                    (n, copy.is_in_sync(), tell && !std::mem::replace(&mut copy.told, tell))
                }
                Role::Leads(_) | Role::Watches(_) => (None, false, false),
            };
            let ack = Say::Ack { term: term.id, n, whole };
            self.cx.say(number, term.triple.owner, ack);
            if let (true, Some(witness)) = (tell, term.triple.witness) {
                self.cx.say(number, witness, ack);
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
}

//! Two copies: what the owner stamps is kept by the replica before anybody is shown it (`semantics.md` 3, release rule).
//!
//! Invariants: frames reach the replica in the order of `n`, in the lane in which the term was begun; an ack counts in the
//! term in which it was given; acks and what was shown are said once at the end of a turn, however many frames they are for;
//! the replica gives to its store what was shown, never the tail.

use std::{cell::LazyCell, sync::Arc, time::Instant};

use bytes::Bytes;

use crate::{
    NodeId,
    slot::{
        Answer, Output, Slot, Slots, Stamp,
        context::{Due, lane_of},
        election::{Role, Seat, Source},
        log::Waiter,
    },
    wire::{
        message::{Control, Frame},
        triple::{Life, Say, Term, TermId, Triple, encode_keep, plain},
    },
};

/// Bytes of a slot that its replica is sent beyond what was shown. So a hot room stays far from filling that lane, where it would lose
/// frames and keep the other rooms waiting; and whoever takes over inherits little that members would have to fetch.
const WINDOW_BYTES: usize = 512 * 1024;

impl Slots {
    /// The owner of our term says where it goes on from. What is held and agrees is kept; else the copy is made anew. Whether it was
    /// heard for the first time.
    pub(crate) fn meet(&mut self, number: u16, from: Life, term: &Term, at: (u64, TermId), base: u64) -> bool {
        let me = self.cx.me();
        let Some(seat) = self.seats.get_mut(&number) else { return false };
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
        let Some(seat) = self.seats.get_mut(&number) else { return };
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
        let Some(seat) = self.seats.get_mut(&number) else { return };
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
        let Some(Slot::Owner(book)) = self.slots.get(&number) else { return };
        let lacks_quorum = seat.lacks_quorum();
        let Some(lead) = seat.lead_mut() else { return };
        if term.triple.witness == Some(from) {
            lead.witness_met = true;
        }
        if let (true, Some(n)) = (term.triple.replica == Some(from), n) {
            lead.acked = lead.acked.max(Some(n.min(book.n)));
            let caught_up = !std::mem::replace(&mut lead.copied, whole) && whole;
            if !lacks_quorum {
                lead.unasked = None;
            }
            self.release_tail(number, now_ms);
            self.send_kept(number);
            if caught_up {
                self.continue_moves(number, now, now_ms);
            }
        }
    }

    /// The owner has shown frames.
    pub(crate) fn handle_shown(&mut self, number: u16, from: Life, id: TermId, n: u64, now: Instant, now_ms: u64) {
        // Until a replica has met this owner, the uncommitted frames of its book may differ from the owner's.
        let is_unmet = |seat: &Seat| matches!(&seat.role, Role::Copies(copy) if !copy.met);
        let said = |seat: &&Seat| seat.term.id == id && seat.term.triple.owner == from && !is_unmet(seat);
        if self.seats.get(&number).filter(said).is_some() {
            self.note_shown(number, n, now, now_ms);
        }
    }

    /// Frames up to there were shown: they are history here, too.
    pub(crate) fn note_shown(&mut self, number: u16, n: u64, now: Instant, now_ms: u64) {
        let limits = self.cx.config.limits.clone();
        let Some(book) = self.seats.get_mut(&number).and_then(Seat::held_mut) else { return };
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

    /// The lane to `node` dropped a frame: owners resend at the next tick, and replicas acknowledge again.
    pub(crate) fn replicate_again(&mut self, node: NodeId, lane: u8) {
        for (_, seat) in self.seats.iter_mut().filter(|(number, _)| lane_of(**number) == lane) {
            let Triple { owner, replica, .. } = seat.term.triple;
            match &mut seat.role {
                Role::Leads(lead) if replica.is_some_and(|replica| replica.node == node) => lead.frames_lost = true,
                Role::Copies(copy) if owner.node == node => copy.ack_lost = true,
                Role::Leads(_) | Role::Copies(_) | Role::Watches(_) => {}
            }
        }
    }

    /// Sends again what the replica has not acked.
    pub(crate) fn send_tail(&mut self, number: u16) {
        if let Some(lead) = self.seats.get_mut(&number).and_then(Seat::lead_mut) {
            lead.sent = 0;
        }
        self.send_kept(number);
    }

    /// Sends the replica what it was not sent of the tail, as far as the window allows.
    pub(crate) fn send_kept(&mut self, number: u16) {
        let Some(seat) = self.seats.get_mut(&number) else { return };
        let term = seat.term;
        let (Some(replica), Some(lead)) = (term.triple.replica, seat.lead_mut()) else { return };
        if !self.cx.liveness.reaches(replica) {
            return;
        }
        let Some(Slot::Owner(book)) = self.slots.get_mut(&number) else { return };
        let acked = lead.acked.unwrap_or(0);
        let Some(window_end) = book.tail.front().map(|first| first.start + WINDOW_BYTES) else { return };
        for tailed in book.behind(acked.max(lead.sent)).take_while(|tailed| tailed.start < window_end) {
            if !self.cx.pace.has_room(replica.node, number) {
                return self.cx.pace.wait(number);
            }
            if tailed.said_in != term.id {
                (tailed.keep, tailed.said_in) = (encode_keep(term.id, &tailed.frame), term.id);
            }
            lead.sent = tailed.frame.n;
            let (to, lane, frame) = (replica.node, lane_of(number), tailed.keep.clone());
            self.cx.pace.note(to, lane, frame.len());
            self.cx.outputs.push_back(Output::Send { to, lane, frame });
        }
    }

    /// Shows what may be shown and was not, as far as the lanes have space (`pace`).
    pub(crate) fn release_tail(&mut self, number: u16, now_ms: u64) {
        let Some(seat) = self.seats.get(&number) else { return };
        let (false, Some(lead)) = (seat.gives_way(), seat.lead()) else { return };
        let upto = if seat.is_alone() { u64::MAX } else { lead.acked.unwrap_or(0) };
        let limits = self.cx.config.limits.clone();
        let mut shown = false;
        while let Some(Slot::Owner(book)) = self.slots.get_mut(&number)
            && self.cx.pace.may_show(number, book, upto, now_ms)
            && let Some(tailed) = book.show_next(upto, &limits, now_ms)
        {
            shown = true;
            let bytes = || if tailed.keep.is_empty() { tailed.frame.encode() } else { plain(&tailed.keep) };
            self.hand_out(number, &tailed.frame, bytes);
            for waiter in tailed.waiting {
                let stamp = Stamp { lineage: tailed.frame.lineage, n: tailed.frame.n };
                self.tell_waiter(number, waiter, stamp);
            }
        }
        if shown {
            self.cx.outputs.schedule(Due::Commit, number);
        }
        self.answer_early(number);
    }

    fn tell_waiter(&mut self, number: u16, waiter: Waiter, stamp: Stamp) {
        match waiter {
            Waiter::Here(ask, _) => self.cx.outputs.answer(ask, Answer::Published(Ok(stamp))),
            Waiter::There { node, shard, oseq } => {
                let Stamp { lineage, n } = stamp;
                self.cx.send(node, number, Control::Published { slot: number, shard, oseq, lineage, n }.encode());
            }
        }
    }

    /// Gives a frame that was shown to the store, to the interested nodes and to this node's shards with members. Its `bytes` are
    /// made if somebody needs them.
    pub(crate) fn hand_out(&mut self, number: u16, frame: &Arc<Frame>, bytes: impl FnOnce() -> Bytes) {
        let bytes = LazyCell::new(bytes);
        let Some(Slot::Owner(book)) = self.slots.get(&number) else { return };
        let (nodes, shards, delivered) = book
            .rooms
            .get(&frame.room)
            .map_or_else(Default::default, |room| (room.nodes.clone(), room.shards, room.delivered));
        for node in nodes {
            self.cx.send(node, number, bytes.clone());
        }
        if self.cx.config.limits.kept(&frame.room).size > 0 {
            self.cx.disk.append(frame.clone(), bytes.clone(), &mut self.cx.outputs);
        }
        if frame.n > delivered {
            self.cx.outputs.deliver(shards, frame);
        }
    }

    /// Says what a turn has brought: acks to owners, to replicas what was shown, and to lessees who wants their rooms.
    pub(crate) fn say_due(&mut self) {
        let (mut acks, shown) = (self.cx.outputs.take_due(Due::Ack), self.cx.outputs.take_due(Due::Commit));
        if self.cx.stores.has_acks_to_release() {
            acks.append(&mut self.cx.stores.release_acks());
        }
        for number in acks {
            let Some(seat) = self.seats.get_mut(&number) else { continue };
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
            let (Some(seat), Some(Slot::Owner(book))) = (self.seats.get(&number), self.slots.get(&number)) else {
                continue;
            };
            if let (term, Some(replica)) = (seat.term, seat.term.triple.replica) {
                let n = book.shown;
                self.cx.say(number, replica, Say::Shown { term: term.id, n });
            }
        }
        self.say_leases();
    }
}

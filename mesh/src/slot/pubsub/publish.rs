//! Publishing: stamped here when the slot is ours, sent to its owner when it is not.
//!
//! Invariants: a publish is answered exactly once, by its stamp or by a refusal; a frame is encoded once for the store and
//! all peers; the answer comes after the frame's own outputs.

use std::{cell::LazyCell, sync::Arc, time::Instant};

use bytes::Bytes;

use crate::{
    NodeId,
    slot::{
        Answer, Ask, Publish, Slots, Stamp,
        context::{Context, Due},
        election::{Role, Seat},
        log::{Book, MERGED, Rules, Verdict, Waiter},
        replication::Owner,
    },
    wire::{
        message::{Control, Frame, Origin, Refusal},
        triple::{Life, Say, TermId, encode_keep, plain},
    },
};

/// Bytes of a slot that its replica is sent beyond what was shown. So a hot room stays far from filling that lane, where it would lose
/// frames and keep the other rooms waiting; and whoever takes over inherits little that members would have to fetch.
const WINDOW_BYTES: usize = 512 * 1024;

/// Where a life begins to count its publishes. An owner's answer names no life: one that was meant for the life before, and comes
/// when the next has its link already, must not answer what that one published. `generation` is when it began, in milliseconds, and nobody
/// publishes a thousand messages in each of them. 40 bits hold them all (`heal.rs`, `pack`).
pub(crate) fn count_from(generation: u64) -> u64 {
    (generation % (1 << 29)) << 10
}

impl Slots {
    /// Publishes for a socket of this node.
    pub fn handle_publish(&mut self, publish: Publish, ask: Ask, now: Instant, now_ms: u64) {
        self.next_oseq += 1;
        let origin = Origin {
            node: self.cx.config.node,
            generation: self.cx.config.generation,
            shard: self.cx.config.shard,
            oseq: self.next_oseq,
        };
        let slot = publish.room.slot();
        let frame = Frame {
            slot,
            origin,
            room: publish.room,
            flags: publish.flags,
            id: publish.id,
            from: publish.from,
            except: publish.except,
            payload: publish.payload,
            lineage: 0,
            term: 0,
            n: 0,
            prev: 0,
            time_ms: 0,
        };
        if frame.is_volatile() {
            self.open(slot);
            if let Some(open) = self.slots.get_mut(slot) {
                open.publish_volatile(frame, ask, now, &mut self.cx);
            }
        } else {
            self.publish_frame(frame, ask, true, now, now_ms);
        }
    }

    /// Publishes a frame of this node, now or again after the slot changed hands.
    pub(crate) fn publish_frame(&mut self, frame: Frame, ask: Ask, is_new: bool, now: Instant, now_ms: u64) {
        let number = frame.slot;

        let deadline = now + self.cx.config.limits.publish_timeout(frame.payload.len());
        self.open(number);
        let seat = self.terms.get_mut(number);
        if let Some(lead) = seat.filter(|seat| seat.is_closed()).and_then(|seat| seat.lead_mut()) {
            if let Err((ask, refusal)) = lead.held.push(frame, ask, deadline) {
                self.cx.outputs.answer(ask, refusal);
            }
            return;
        }
        if let Some(follower) = self.slots.follower_mut(number) {
            return follower.forward(frame, ask, deadline, self.terms.lineage_of(number), now, &mut self.cx);
        }
        let waiter = Waiter::Here(ask, deadline);
        let result = match self.append(frame, is_new, now, now_ms) {
            // Its stamp was forgotten: it may have had an effect.
            None | Some(Verdict::Early | Verdict::Ignore) => Some(Err(Refusal::Timeout)),
            Some(verdict) => self.perform(number, verdict, waiter, now_ms),
        };
        if let Some(result) = result {
            reply(number, waiter, result, &mut self.cx);
        }
    }

    /// A publish of another node.
    pub(crate) fn handle_remote_publish(&mut self, from: NodeId, frame: Frame, now: Instant, now_ms: u64) {
        let (number, origin) = (frame.slot, frame.origin);

        self.open(number);
        if self.terms.get(number).is_some_and(Seat::is_closed) {
            // It comes again, here or to the next owner.
            return;
        }
        let brings_news = origin.shard == MERGED && !frame.is_past();
        let Some(verdict) = self.append(frame, false, now, now_ms) else {
            return self.terms.say_not_owner(from, number, &mut self.cx);
        };
        if let (true, Verdict::Kept(stamp)) = (brings_news, &verdict)
            && let Some(lead) = self.terms.lead_mut(number)
            && lead.early.is_empty()
        {
            // Whoever comes here from the owner that brought it, because that is gone, was shown it there. Who waits already waits
            // for no more than there was when he came.
            lead.base = lead.base.max(stamp.n);
        }
        if matches!(verdict, Verdict::Early) {
            return self.cx.send(from, number, Control::Resend { slot: number }.encode());
        }
        self.cx.stats.released_for_peers += u64::from(matches!(verdict, Verdict::Release(..) | Verdict::Kept(_)));
        let waiter = Waiter::There { node: from, shard: origin.shard, oseq: origin.oseq };
        if let Some(result) = self.perform(number, verdict, waiter, now_ms) {
            reply(number, waiter, result, &mut self.cx);
        }
    }

    /// Appends a publish to the log of a slot that this node owns, unless it is a duplicate or has to be refused.
    pub(crate) fn append(&mut self, frame: Frame, is_new: bool, now: Instant, now_ms: u64) -> Option<Verdict> {
        let number = frame.slot;
        let (storage, alone, remember) =
            (self.terms.storage_of(number, &self.cx), self.terms.is_alone(number), self.terms.contains(number));
        let rules = Rules { limits: &self.cx.config.limits, storage, alone, remember, now, now_ms };
        Some(self.slots.book_mut(number)?.publish(frame, is_new, &rules))
    }

    /// Performs an owner's verdict; the answer, if somebody is to be answered.
    pub(crate) fn perform(
        &mut self,
        number: u16,
        verdict: Verdict,
        waiter: Waiter,
        now_ms: u64,
    ) -> Option<Result<Stamp, Refusal>> {
        match verdict {
            Verdict::Release(frame, stamp) => {
                hand_out(self.slots.book(number)?, &frame, || frame.encode(), &mut self.cx);
                Some(Ok(stamp))
            }
            Verdict::Kept(stamp) => {
                self.slots.book_mut(number)?.wait(stamp.n, waiter);
                self.owner(number)?.send_kept();
                if self.terms.is_alone(number) {
                    // Others wait before it, and nobody will ack them.
                    self.release_tail(number, now_ms);
                }
                None
            }
            Verdict::Waits(stamp) => {
                self.slots.book_mut(number)?.wait(stamp.n, waiter);
                None
            }
            Verdict::Repeat(stamp) => Some(Ok(stamp)),
            Verdict::Refuse(why) => Some(Err(why)),
            Verdict::Early | Verdict::Ignore => None,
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

    /// Commits what it can, then sends the replica the frames that now fit into its window.
    pub(crate) fn flush(&mut self, number: u16, now_ms: u64) {
        self.release_tail(number, now_ms);
        if let Some(mut owner) = self.owner(number) {
            owner.send_kept();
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

    /// Publishes what came while the slot was being handed over and was not.
    pub(crate) fn publish_held(&mut self, number: u16, now: Instant, now_ms: u64) {
        let lead = self.terms.get_mut(number).filter(|seat| !seat.is_closed()).and_then(|seat| seat.lead_mut());
        let held = lead.map(|lead| std::mem::take(&mut lead.held)).unwrap_or_default();
        for (frame, ask) in held.into_publishes() {
            self.publish_frame(frame, ask, true, now, now_ms);
        }
    }
}

impl Owner<'_> {
    /// Sends the replica what it was not sent of the tail, as far as the window allows.
    pub(crate) fn send_kept(&mut self) {
        let (number, Owner { seat, book, cx, .. }) = (self.number, self);
        let term = seat.term;
        let (Some(replica), Some(lead)) = (term.triple.replica, seat.lead_mut()) else { return };
        if !cx.liveness.reaches(replica) {
            return;
        }

        let acked = lead.acked.unwrap_or(0);
        let Some(window_end) = book.tail.front().map(|first| first.start + WINDOW_BYTES) else { return };
        for tailed in book.behind(acked.max(lead.sent)).take_while(|tailed| tailed.start < window_end) {
            if !cx.pace.has_room(replica.node, number) {
                return cx.pace.wait(number);
            }
            if tailed.said_in != term.id {
                (tailed.keep, tailed.said_in) = (encode_keep(term.id, &tailed.frame), term.id);
            }
            lead.sent = tailed.frame.n;
            cx.send(replica.node, number, tailed.keep.clone());
        }
    }

    /// Records an acknowledgement of the current term. For one with the replica's offset, returns whether the replica has just caught up.
    fn record_ack(&mut self, from: Life, n: Option<u64>, whole: bool) -> Option<bool> {
        let (triple, lacks_quorum) = (self.seat.term.triple, self.seat.lacks_quorum());
        let lead = self.seat.lead_mut()?;
        if triple.witness == Some(from) {
            lead.witness_met = true;
        }
        let n = n.filter(|_| triple.replica == Some(from))?;
        lead.acked = lead.acked.max(Some(n.min(self.book.n)));
        if !lacks_quorum {
            lead.unasked = None;
        }
        Some(!std::mem::replace(&mut lead.copied, whole) && whole)
    }

    /// Commits the frames that the replica has acknowledged, as far as the lanes have space, and replies to their publishers.
    /// Returns `false` if the slot is frozen, and commits nothing then.
    pub(crate) fn commit(&mut self, now_ms: u64) -> bool {
        let (number, Owner { seat, book, cx, .. }) = (self.number, self);
        let (false, Some(lead)) = (seat.gives_way(), seat.lead()) else { return false };
        let upto = if seat.is_alone() { u64::MAX } else { lead.acked.unwrap_or(0) };
        let before = book.shown;
        while cx.pace.may_show(number, book, upto, now_ms)
            && let Some(tailed) = book.show_next(upto, &cx.config.limits, now_ms)
        {
            let bytes = || if tailed.keep.is_empty() { tailed.frame.encode() } else { plain(&tailed.keep) };
            hand_out(book, &tailed.frame, bytes, cx);
            let stamp = Stamp { lineage: tailed.frame.lineage, n: tailed.frame.n };
            for waiter in tailed.waiting {
                reply(number, waiter, Ok(stamp), cx);
            }
        }
        if book.shown != before {
            cx.outputs.schedule(Due::Commit, number);
        }
        true
    }
}

/// Gives a frame that was shown to the store, to the interested nodes and to this node's shards with members. Its `bytes` are
/// made if somebody needs them.
fn hand_out(book: &Book, frame: &Arc<Frame>, bytes: impl FnOnce() -> Bytes, cx: &mut Context) {
    let bytes = LazyCell::new(bytes);

    let (nodes, shards, delivered) = book
        .rooms
        .get(&frame.room)
        .map_or_else(Default::default, |room| (room.nodes.clone(), room.shards, room.delivered));
    for node in nodes {
        cx.send(node, frame.slot, bytes.clone());
    }
    if cx.config.limits.kept(&frame.room).size > 0 {
        cx.disk.append(frame.clone(), bytes.clone(), &mut cx.outputs);
    }
    if frame.n > delivered {
        cx.outputs.deliver(shards, frame);
    }
}

/// Sends a publisher the result of its publish.
fn reply(slot: u16, to: Waiter, result: Result<Stamp, Refusal>, cx: &mut Context) {
    match to {
        Waiter::Here(ask, _) => cx.outputs.answer(ask, Answer::Published(result)),
        Waiter::There { node, shard, oseq } => {
            let reply = match result {
                Ok(Stamp { lineage, n }) => Control::Published { slot, shard, oseq, lineage, n },
                Err(why) => Control::Refused { slot, shard, oseq, why },
            };
            cx.send(node, slot, reply.encode());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_lives_near_each_other_count_alike() {
        let (life, next) = (1_798_010_035_283, 1_798_010_037_283);
        assert!(count_from(next) - count_from(life) >= 2_000_000, "two seconds at a thousand a millisecond");
        assert!((0..40).all(|bit| count_from(1 << bit) < 1 << 39), "the rest of a life fits, too");
    }
}

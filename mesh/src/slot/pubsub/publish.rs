//! Publishing: stamped here when the slot is ours, sent to its owner when it is not.
//!
//! Invariants: a publish is answered exactly once, by its stamp or by a refusal; a frame is encoded once for the store and
//! all peers; the answer comes after the frame's own outputs.

use std::time::Instant;

use super::subscriber::Follower;
use crate::{
    NodeId,
    slot::{
        Answer, Ask, Publish, Slot, Slots, Stamp,
        election::Seat,
        log::{MERGED, Rules, Verdict, Waiter},
    },
    wire::{
        message::{Control, Frame, Origin, Refusal},
        triple::Say,
    },
};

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
            self.publish_volatile(frame, ask, now);
        } else {
            self.publish_frame(frame, ask, true, now, now_ms);
        }
    }

    /// Publishes a frame of this node, now or again after the slot changed hands.
    pub(crate) fn publish_frame(&mut self, frame: Frame, ask: Ask, is_new: bool, now: Instant, now_ms: u64) {
        let number = frame.slot;
        let limits = self.cx.config.limits.clone();
        let deadline = now + limits.publish_timeout(frame.payload.len());
        self.slot(number);
        let seat = self.seats.get_mut(&number);
        if let Some(lead) = seat.filter(|seat| seat.is_closed()).and_then(|seat| seat.lead_mut()) {
            if let Err((ask, refusal)) = lead.held.push(frame, ask, deadline) {
                self.cx.outputs.answer(ask, refusal);
            }
            return;
        }
        let (storage, alone, remember) =
            (self.storage_of(number), self.is_alone(number), self.seats.contains_key(&number));
        match self.slot(number) {
            Slot::Owner(book) => {
                let verdict =
                    book.publish(frame, is_new, &Rules { limits: &limits, storage, alone, remember, now, now_ms });
                let result = if matches!(verdict, Verdict::Early | Verdict::Ignore) {
                    // Its stamp was forgotten: it may have had an effect.
                    Some(Err(Refusal::Timeout))
                } else {
                    self.perform(number, verdict, Waiter::Here(ask, deadline), now_ms)
                };
                if let Some(result) = result {
                    self.cx.outputs.answer(ask, Answer::Published(result));
                }
            }
            Slot::Follower(follower) => match follower.unanswered.push(frame, ask, deadline) {
                Ok(()) => {
                    self.attend(number, now);
                    self.send_newest(number, now);
                }
                Err((ask, refusal)) => self.cx.outputs.answer(ask, refusal),
            },
        }
    }

    /// A publish of another node.
    pub(crate) fn handle_remote_publish(&mut self, from: NodeId, frame: Frame, now: Instant, now_ms: u64) {
        let (number, origin) = (frame.slot, frame.origin);
        let limits = self.cx.config.limits.clone();
        self.slot(number);
        if self.seats.get(&number).is_some_and(Seat::is_closed) {
            // It comes again, here or to the next owner.
            return;
        }
        let (storage, alone, remember) =
            (self.storage_of(number), self.is_alone(number), self.seats.contains_key(&number));
        let Slot::Owner(book) = self.slot(number) else {
            return self.say_not_owner(from, number);
        };
        let brings_news = origin.shard == MERGED && !frame.is_past();
        let verdict = book.publish(frame, false, &Rules { limits: &limits, storage, alone, remember, now, now_ms });
        if let (true, Verdict::Kept(stamp)) = (brings_news, &verdict)
            && let Some(lead) = self.seats.get_mut(&number).and_then(Seat::lead_mut)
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
        let (slot, shard, oseq) = (number, origin.shard, origin.oseq);
        let waiter = Waiter::There { node: from, shard, oseq };
        let Some(result) = self.perform(number, verdict, waiter, now_ms) else { return };
        let answer = match result {
            Ok(Stamp { lineage, n }) => Control::Published { slot, shard, oseq, lineage, n },
            Err(why) => Control::Refused { slot, shard, oseq, why },
        };
        self.cx.send(from, number, answer.encode());
    }

    /// The owner's answer to a publish of ours.
    pub(crate) fn handle_published(&mut self, from: NodeId, slot: u16, oseq: u64, result: Result<Stamp, Refusal>) {
        if let Some(Slot::Follower(follower)) = self.slots.get_mut(&slot)
            && follower.owner == Some(from)
            && let Some(ask) = follower.unanswered.answered(oseq)
        {
            self.cx.outputs.answer(ask, Answer::Published(result));
        }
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
                self.hand_out(number, &frame, || frame.encode());
                Some(Ok(stamp))
            }
            Verdict::Kept(stamp) => {
                self.wait(number, stamp.n, waiter);
                self.send_kept(number);
                if self.is_alone(number) {
                    // Others wait before it, and nobody will ack them.
                    self.release_tail(number, now_ms);
                }
                None
            }
            Verdict::Waits(stamp) => {
                self.wait(number, stamp.n, waiter);
                None
            }
            Verdict::Repeat(stamp) => Some(Ok(stamp)),
            Verdict::Refuse(why) => Some(Err(why)),
            Verdict::Early | Verdict::Ignore => None,
        }
    }

    /// This node cannot take what is for the slot's owner; it says who can, if it knows.
    pub(crate) fn say_not_owner(&mut self, to: NodeId, number: u16) {
        if let Some(seat) = self.seats.get(&number) {
            let term = seat.term;
            self.cx.say_to(number, to, Say::Exists(term));
        }
        self.cx.send(to, number, Control::NotOwner { slot: number }.encode());
    }

    fn wait(&mut self, number: u16, n: u64, waiter: Waiter) {
        if let Some(Slot::Owner(book)) = self.slots.get_mut(&number) {
            book.wait(n, waiter);
        }
    }

    /// Nobody else has to hold a frame of this slot before it is shown.
    pub(crate) fn is_alone(&self, number: u16) -> bool {
        self.seats.get(&number).is_none_or(Seat::is_alone)
    }

    /// Whether a slot can keep more. Where another node holds everything, this one's disk may be full.
    fn storage_of(&self, number: u16) -> Result<(), Refusal> {
        if self.seats.get(&number).is_some_and(Seat::lacks_quorum) {
            return Err(Refusal::NoQuorum);
        }
        self.cx.stores.admits(|| self.has_replica_in_sync(number))
    }

    /// Publishes what came while the slot was being handed over and was not.
    pub(crate) fn publish_held(&mut self, number: u16, now: Instant, now_ms: u64) {
        let lead = self.seats.get_mut(&number).filter(|seat| !seat.is_closed()).and_then(|seat| seat.lead_mut());
        let held = lead.map(|lead| std::mem::take(&mut lead.held)).unwrap_or_default();
        for (frame, ask) in held.into_publishes() {
            self.publish_frame(frame, ask, true, now, now_ms);
        }
    }

    /// Tells those of this node who have waited long enough for a slot that it leads, also while it gives way.
    pub(crate) fn give_up_publishes(&mut self, number: u16, now: Instant) {
        if let Some(Slot::Owner(book)) = self.slots.get_mut(&number) {
            for ask in book.overdue(now) {
                self.cx.outputs.answer(ask, Answer::Published(Err(Refusal::Timeout)));
            }
        }
        let lead = self.seats.get_mut(&number).and_then(Seat::lead_mut);
        for (ask, refusal) in lead.map(|lead| lead.held.give_up(now)).unwrap_or_default() {
            self.cx.outputs.answer(ask, refusal);
        }
    }

    /// Sends the newest publish of the slot, unless it has to wait.
    fn send_newest(&mut self, number: u16, now: Instant) {
        let (lineage, space) = (self.lineage_of(number), self.space_to_owner(number));
        if space == 0 {
            self.cx.pace.wait(number);
        } else if let Some((owner, follower)) = self.reachable(number)
            && !follower.again
            && let Some(frame) = follower.unanswered.newest_to_send(lineage, now)
        {
            self.cx.send(owner, number, frame);
        }
    }

    /// Sends unanswered publishes of the slot, in order and as far as the lane has space: all, or only those that are due.
    pub(crate) fn resend(&mut self, number: u16, all: bool, now: Instant) {
        let (lineage, space) = (self.lineage_of(number), self.space_to_owner(number));
        let Some((owner, follower)) = self.reachable(number) else { return };
        let (frames, more) = follower.unanswered.due_to_send(all, space, lineage, now);
        for frame in frames {
            self.cx.send(owner, number, frame);
        }
        if more {
            self.cx.pace.wait(number);
        }
    }

    /// Bytes of publishes that the lane to the slot's owner takes.
    fn space_to_owner(&mut self, number: u16) -> usize {
        let waiting = self.reachable(number).map(|(owner, follower)| (owner, follower.unanswered.bytes()));
        waiting.map_or(0, |(owner, bytes)| self.cx.pace.space(owner, number, bytes))
    }

    /// The lineage that the slot is in, as far as this node knows; 0 = it knows of none.
    fn lineage_of(&self, number: u16) -> u64 {
        self.seats.get(&number).map_or(0, |seat| seat.term.id.lineage)
    }

    /// The slot and its owner, if that is another node and its link is up.
    pub(crate) fn reachable(&mut self, number: u16) -> Option<(NodeId, &mut Follower)> {
        match self.slots.get_mut(&number) {
            Some(Slot::Follower(follower)) => {
                let owner = follower.owner.filter(|owner| self.cx.liveness.is_linked(*owner))?;
                Some((owner, follower))
            }
            Some(Slot::Owner(_)) | None => None,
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

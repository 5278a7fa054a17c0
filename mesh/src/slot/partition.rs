//! A lineage that begins without two votes: its owner goes on from whatever it holds, and nothing is proved.
//!
//! It may hold a copy that is whole up to its end. Else it has a disk with a past, which nobody may bring it a second time, and
//! frames in memory: of a copy that was being made, or those that members here were shown. Perhaps nobody else has them any
//! more, and whoever publishes them again has to be answered. So the disk is looked through for what was published, and what
//! memory has beyond that is brought into the new lineage as at a heal, as history and nothing new.
//!
//! Invariants: nothing is stamped for anybody, and nobody is asked to bring anything, before that is done; a disk that cannot be
//! read has nothing; no two frames on one disk have one number.

use std::{sync::Arc, time::Instant};

use super::{
    Scanned, Slots,
    context::{Due, Scanner},
    election::{Lead, Role},
    log::{MERGED, Rules, Verdict, Waiter, brought},
    pubsub::Slot,
};
use crate::{NodeId, wire::message::Frame};

mod merge;

pub(crate) use merge::Merge;

impl Slots {
    /// Goes on without two votes.
    pub(super) fn begin_lineage(&mut self, number: u16, now: Instant, now_ms: u64) {
        self.backfill.cancel_offer(number);
        let saved = self.cold_start.dormant().last_term(number).map(|term| term.id.number);
        let wanted = self.cold_start.seats_for(number, now, &self.cx);
        let (term, unasked, role) = self.terms.fork(number, saved, wanted, &self.cx);
        let id = term.id;
        let (lead, book) = match role {
            Some(Role::Leads(Lead { held, early, finds, recalls, apart, .. })) => {
                (Lead { held, early, finds, recalls, apart, ..Lead::default() }, None)
            }
            Some(Role::Copies(copy)) => {
                let (whole, finds) = self.backfill.take_apart(number, copy, &mut self.cx);
                (Lead { finds, ..Lead::default() }, whole)
            }
            Some(Role::Watches(kept)) => (Lead::default(), kept),
            None => (Lead::default(), None),
        };
        let book = book.or(self.cold_start.claim(number, now, now_ms, &self.cx));
        self.backfill.cancel_request(number);
        let mut reads = lead.recalls;
        self.terms.assume(number, term, Role::Leads(Lead { recalls: true, unasked, ..lead }));

        match self.slots.get_mut(number) {
            Some(Slot::Owner(owned)) => {
                // Who is cut off is shown nothing of this lineage, though its link may not have ended yet: what begins here is
                // news to it. If it is not cut off after all, it asks again.
                owned.drop_nodes(|node| !self.cx.liveness.is_responsive(node, now));
                self.cx.outputs.schedule(Due::Leases, number);
                owned.restamp(id, now);
                let mut rooms: Vec<_> = owned.rooms.keys().cloned().collect();
                rooms.sort_unstable();
                rooms.iter().for_each(|room| self.cx.outputs.gap(owned, room));
            }
            Some(Slot::Follower(_)) | None => {
                if book.is_none() {
                    self.find_shown(number);
                }
                reads = self.cx.disk.holds(number);
                let book = book.unwrap_or_else(|| self.cx.disk.blank(number, id));
                self.take_over(number, book, Some(id), now, now_ms);
                if reads {
                    self.cx.scans.start(number, 0, Scanner::Recall(number), &mut self.cx.outputs);
                }
            }
        }
        self.cx.disk.mark(number, id.lineage, None, &mut self.cx.outputs);
        self.begin(number, now_ms);
        if !reads {
            self.end_recall(number, now, now_ms);
        }
    }

    /// What members here were shown by an owner that is gone.
    fn find_shown(&mut self, number: u16) {
        let Some(follower) = self.slots.follower(number) else { return };
        let rooms = follower.rooms().values();
        let mut shown: Vec<Arc<Frame>> = rooms.flat_map(|room| room.log.range(0, u64::MAX).cloned()).collect();
        shown.sort_unstable_by_key(|frame| frame.n);
        if let Some(lead) = self.terms.lead_mut(number)
            && lead.finds.is_empty()
        {
            lead.finds = shown;
        }
    }

    /// A part of what the disk has.
    pub(super) fn handle_recalled(&mut self, number: u16, scanned: Option<Scanned>, now: Instant, now_ms: u64) {
        if self.terms.get(number).is_none_or(|seat| seat.lead().is_none()) {
            return;
        }
        let Some(book) = self.slots.book_mut(number) else { return };
        let Scanned { frames, next } = scanned.unwrap_or_default();
        for frame in frames {
            book.recall(&frame, now, now_ms);
        }
        if next == 0 {
            self.end_recall(number, now, now_ms);
        } else {
            self.cx.scans.start(number, next, Scanner::Recall(number), &mut self.cx.outputs);
        }
    }

    /// It is known what is on disk: what memory has beyond that is brought, and then the slot is open.
    fn end_recall(&mut self, number: u16, now: Instant, now_ms: u64) {
        let (me, base) = (self.cx.me(), self.cx.scans.merge_base(number));
        let Some(lead) = self.terms.lead_mut(number) else { return };
        lead.recalls = false;
        let finds = std::mem::take(&mut lead.finds);
        let (limits, alone) = (self.cx.config.limits.clone(), self.terms.is_alone(number));
        let rules = Rules { limits: &limits, storage: Ok(()), alone, remember: true, now, now_ms };
        for (oseq, frame) in (base + 1..).zip(finds) {
            let Some(book) = self.slots.book_mut(number) else { return };
            let verdict = book.publish(brought(&frame, me, oseq, true), false, &rules);
            if let Verdict::Refuse(why) = verdict {
                tracing::warn!(slot = number, ?why, "history that only memory had is lost");
                break;
            }
            self.perform(number, verdict, Waiter::There { node: me.node, shard: MERGED, oseq }, now_ms);
        }
        self.publish_held(number, now, now_ms);
        self.release_tail(number, now_ms);
    }

    /// Goes on with what is being brought over.
    pub(super) fn merge(&mut self, number: u16, now: Instant, now_ms: u64) {
        let Some(lead) = self.terms.lead_mut(number) else {
            return self.backfill.continue_merge(number, &mut self.terms, &mut self.cx);
        };
        if let Some(merge) = &mut lead.merge
            && merge.advance(number, &mut self.cx)
        {
            let into = merge.target();
            // All of it is there now, under other names.
            self.cx.disk.forget(number, &mut self.cx.outputs);
            self.enter(number, into, now, now_ms);
        }
    }

    pub(super) fn stop_merging(&mut self, number: u16, now: Instant, now_ms: u64) {
        if let Some(lead) = self.terms.lead_mut(number) {
            lead.merge = None;
        }
        self.publish_held(number, now, now_ms);
        self.release_tail(number, now_ms);
    }

    /// A part of what this node stored of the slot.
    pub(super) fn handle_merge_scanned(&mut self, number: u16, scanned: Option<Scanned>, now: Instant, now_ms: u64) {
        let Some(merge) = self.backfill.merging(number, &mut self.terms) else { return };
        let was_read = scanned.is_some();
        merge.add_page(scanned, self.slots.book(number), now_ms, &self.cx);
        if was_read {
            self.merge(number, now, now_ms);
        }
    }

    /// The owner of the continuing lineage has accepted a frame of a merge.
    pub(super) fn handle_merged(&mut self, number: u16, from: NodeId, oseq: u64, now: Instant, now_ms: u64) {
        if self.backfill.merging(number, &mut self.terms).is_some_and(|merge| merge.acknowledge(from, oseq)) {
            self.cx.stats.progress.advance();
            self.merge(number, now, now_ms);
        }
    }
}

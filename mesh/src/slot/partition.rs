//! Partitions: starts a new epoch when two votes cannot be had, and merges two epochs when their owners meet again
//! (`merge`).
//!
//! The owner of a new epoch continues from the data that it holds, without proof
//! of continuity. This corresponds to an unclean leader election in Kafka.
//!
//! If the node has a replica log without holes, it continues that log. Otherwise it has old frames on disk, which a
//! merge must not add a second time, and frames in memory: from an unfinished backfill, or delivered to local members.
//! These may be the last copies, and a resend of them must be recognized. So the owner scans its disk to rebuild the
//! deduplication state, then merges the frames that only memory has into the new epoch, as history that is not
//! delivered again.
//!
//! Invariants:
//! - No publish gets an offset and no merge is accepted before that is done.
//! - A disk that cannot be read counts as empty.
//! - No two frames on one disk have the same offset.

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
    /// Starts a new epoch with this node as the owner, without a vote.
    pub(super) fn begin_lineage(&mut self, number: u16, now: Instant, now_ms: u64) {
        self.backfill.cancel_offer(number);
        let saved = self.cold_start.dormant().last_term(number).map(|term| term.id.number);
        let wanted = self.cold_start.initial_replica_set(number, now, &self.cx);
        let (term, unasked, role) = self.terms.leave_for_new_lineage(number, saved, wanted, &self.cx);
        let id = term.id;
        let (lead, book) = match role {
            Some(Role::Leads(Lead { held, early, finds, recalls, apart, .. })) => {
                (Lead { held, early, finds, recalls, apart, ..Lead::default() }, None)
            }
            Some(Role::Copies(copy)) => {
                let (whole, finds) = self.backfill.salvage_replica(number, copy, &mut self.cx);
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
                // Drop unreachable subscribers even if their link is still up. They then receive no frame of this
                // epoch, so a merge can deliver its frames to them as new. A node that is reachable after all
                // resubscribes.
                owned.drop_nodes(|node| !self.cx.liveness.is_responsive(node, now));
                self.cx.outputs.schedule(Due::Leases, number);
                owned.restamp(id, now);
                let mut rooms: Vec<_> = owned.rooms.keys().cloned().collect();
                rooms.sort_unstable();
                rooms.iter().for_each(|room| self.cx.outputs.notify_gap(owned, room));
            }
            Some(Slot::Follower(_)) | None => {
                if book.is_none() {
                    self.find_shown(number);
                }
                reads = self.cx.disk.holds(number);
                let book = book.unwrap_or_else(|| self.cx.disk.empty_log(number, id));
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

    /// Collects the frames that local members received from the previous owner, to merge them into the new epoch.
    fn find_shown(&mut self, number: u16) {
        let Some(follower) = self.slots.subscriber(number) else { return };
        let rooms = follower.rooms().values();
        let mut shown: Vec<Arc<Frame>> = rooms.flat_map(|room| room.log.range(0, u64::MAX).cloned()).collect();
        shown.sort_unstable_by_key(|frame| frame.n);
        if let Some(lead) = self.terms.as_owner_mut(number)
            && lead.finds.is_empty()
        {
            lead.finds = shown;
        }
    }

    /// Adds one page of the disk scan to the deduplication state.
    pub(super) fn handle_recalled(&mut self, number: u16, scanned: Option<Scanned>, now: Instant, now_ms: u64) {
        if self.terms.as_owner(number).is_none() {
            return;
        }
        let Some(book) = self.slots.log_mut(number) else { return };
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

    /// After the disk scan: merges the frames that only memory has, then opens the slot for publishes.
    fn end_recall(&mut self, number: u16, now: Instant, now_ms: u64) {
        let (me, base) = (self.cx.me(), self.cx.scans.merge_base(number));
        let Some(lead) = self.terms.as_owner_mut(number) else { return };
        lead.recalls = false;
        let finds = std::mem::take(&mut lead.finds);
        let (limits, alone) = (self.cx.config.limits.clone(), self.terms.is_alone(number));
        let rules = Rules { limits: &limits, storage: Ok(()), alone, remember: true, now, now_ms };
        for (oseq, frame) in (base + 1..).zip(finds) {
            let Some(book) = self.slots.log_mut(number) else { return };
            let verdict = book.publish(brought(&frame, me, oseq, true), false, &rules);
            if let Verdict::Refuse(why) = verdict {
                tracing::warn!(
                    slot = number,
                    ?why,
                    "could not add in-memory history to the new epoch; those messages are lost"
                );
                break;
            }
            self.perform(number, verdict, Waiter::There { node: me.node, shard: MERGED, oseq }, now_ms);
        }
        self.publish_held(number, now, now_ms);
        self.release_tail(number, now_ms);
    }

    /// Advances a merge: sends the next frames, reads more from the store, or finishes.
    pub(super) fn merge(&mut self, number: u16, now: Instant, now_ms: u64) {
        let Some(lead) = self.terms.as_owner_mut(number) else {
            return self.backfill.continue_merge(number, &mut self.terms, &mut self.cx);
        };
        if let Some(merge) = &mut lead.merge
            && merge.advance(number, &mut self.cx)
        {
            let into = merge.target();
            // The winning epoch now has all these frames, under new offsets.
            self.cx.disk.forget(number, &mut self.cx.outputs);
            self.enter(number, into, now, now_ms);
        }
    }

    /// Abandons the owner's merge, and opens the slot for publishes again.
    pub(super) fn stop_merging(&mut self, number: u16, now: Instant, now_ms: u64) {
        if let Some(lead) = self.terms.as_owner_mut(number) {
            lead.merge = None;
        }
        self.publish_held(number, now, now_ms);
        self.release_tail(number, now_ms);
    }

    /// Queues the frames of one scanned page that the merge target lacks.
    pub(super) fn handle_merge_scanned(&mut self, number: u16, scanned: Option<Scanned>, now: Instant, now_ms: u64) {
        let Some(merge) = self.backfill.merge_mut(number, &mut self.terms) else { return };
        let was_read = scanned.is_some();
        merge.add_page(scanned, self.slots.log(number), now_ms, &self.cx);
        if was_read {
            self.merge(number, now, now_ms);
        }
    }

    /// Records that the target of a merge has accepted a frame, and sends the next ones.
    pub(super) fn handle_merged(&mut self, number: u16, from: NodeId, oseq: u64, now: Instant, now_ms: u64) {
        if self.backfill.merge_mut(number, &mut self.terms).is_some_and(|merge| merge.acknowledge(from, oseq)) {
            self.cx.stats.progress.advance();
            self.merge(number, now, now_ms);
        }
    }
}

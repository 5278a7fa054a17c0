//! Partitions: starts a new epoch when two votes cannot be obtained, and merges two epochs when their owners meet again
//! (`slot::merge`).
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
    Slots,
    context::{Due, ScanPurpose},
    log::{MERGED, PublishContext, PublishOutcome, Scanned, Waiter, mergeable, to_merged_frame},
    open_slots::Slot,
    terms::{OwnerState, Role},
};
use crate::{NodeId, wire::message::Frame};

impl Slots {
    /// Starts a new epoch with this node as the owner, without a vote.
    pub(super) fn begin_epoch(&mut self, number: u16, now: Instant, now_ms: u64) {
        self.backfill.cancel_offer(number);
        let saved = self.cold_start.dormant().last_term(number).map(|term| term.id.number);
        let wanted = self.cold_start.initial_replica_set(number, now, &self.cx);
        let (term, missing_quorum, role) = self.terms.leave_for_new_epoch(number, saved, wanted, &self.cx);
        let id = term.id;
        let (owner_state, slot_log, salvaged) = match role {
            Some(Role::Owner(owner_state)) => (*owner_state, None, Vec::new()),
            Some(Role::Replica(copy)) => {
                let (complete, salvaged) = self.backfill.salvage_replica(number, *copy, &mut self.cx);
                (OwnerState::default(), complete, salvaged)
            }
            Some(Role::Observer(kept)) => (OwnerState::default(), kept.map(|log| *log), Vec::new()),
            None => (OwnerState::default(), None, Vec::new()),
        };
        // A running copy deduplicates as it would after a failover. A scan would block the slot for no gain.
        let knows_publishes = slot_log.is_some();
        let slot_log = slot_log.or(self.cold_start.claim(number, now, now_ms, &self.cx));
        self.backfill.cancel_request(number);
        let mut reads = owner_state.is_recovering();
        let mut owner_state = owner_state.into_new_epoch(missing_quorum);
        owner_state.salvage(salvaged);
        self.terms.assume(number, term, Role::Owner(Box::new(owner_state)));

        match self.slots.get_mut(number) {
            Some(Slot::Owner(owned)) => {
                // Drop unresponsive subscribers even if their link is still up. They then receive no frame of this
                // epoch, so a later merge can still deliver its frames to them live. A node that is reachable after all
                // resubscribes.
                owned.drop_nodes(|node| !self.cx.liveness.is_responsive(node, now));
                self.cx.outputs.schedule(Due::Leases, number);
                owned.move_tail_to_epoch(id, now);
                let mut rooms: Vec<_> = owned.rooms.keys().cloned().collect();
                rooms.sort_unstable();
                rooms.iter().for_each(|room| self.cx.outputs.notify_gap(owned, room));
            }
            Some(Slot::Subscriber(_)) | None => {
                if slot_log.is_none() {
                    self.salvage_delivered(number);
                }
                reads = !knows_publishes && self.cx.disk.holds(number);
                let slot_log = slot_log.unwrap_or_else(|| self.cx.disk.empty_log(number, id));
                self.take_over(number, slot_log, Some(id), now, now_ms);
                if reads {
                    self.cx.scans.start(number, 0, ScanPurpose::Recovery(number), &mut self.cx.outputs);
                }
            }
        }
        self.cx.disk.mark(number, id.lineage, None, &mut self.cx.outputs);
        self.begin_term(number, now_ms);
        if !reads {
            self.finish_recovery_scan(number, now, now_ms);
        }
    }

    /// Collects the frames that local members received from the previous owner, to merge them into the new epoch.
    fn salvage_delivered(&mut self, number: u16) {
        let Some(subscriber) = self.slots.subscriber(number) else { return };
        let rooms = subscriber.rooms().values();
        let mut delivered: Vec<Arc<Frame>> = rooms.flat_map(|room| room.log.range(0, u64::MAX).cloned()).collect();
        delivered.sort_unstable_by_key(|frame| frame.n);
        if let Some(owner_state) = self.terms.as_owner_mut(number) {
            owner_state.salvage(delivered);
        }
    }

    /// Adds one page of the disk scan to the deduplication state.
    pub(super) fn handle_recovery_page(&mut self, number: u16, scanned: Option<Scanned>, now: Instant, now_ms: u64) {
        if self.terms.as_owner(number).is_none() {
            return;
        }
        let Some(slot_log) = self.slots.log_mut(number) else { return };
        let Scanned { frames, next } = scanned.unwrap_or_default();
        for frame in frames {
            slot_log.record_stored_publish(&frame, now, now_ms);
            self.cx.disk.note_frame(&frame, &mut self.cx.outputs);
        }
        if next == 0 {
            self.finish_recovery_scan(number, now, now_ms);
        } else {
            self.cx.scans.start(number, next, ScanPurpose::Recovery(number), &mut self.cx.outputs);
        }
    }

    /// Finishes the disk scan at the start of a new epoch: appends the earlier frames that exist only in memory, then
    /// accepts publishes.
    fn finish_recovery_scan(&mut self, number: u16, now: Instant, now_ms: u64) {
        let (me, base) = (self.cx.me(), self.cx.scans.merge_base(number));
        let Some(owner_state) = self.terms.as_owner_mut(number) else { return };
        let salvaged = owner_state.end_recovery();
        let (limits, alone) = (self.cx.config.limits.clone(), self.terms.is_alone(number));
        let rules =
            PublishContext { limits: &limits, storage: Ok(()), alone, remember: true, deleted_ms: None, now, now_ms };
        for (oseq, frame) in (base + 1..).zip(salvaged.into_iter().filter_map(mergeable)) {
            let Some(slot_log) = self.slots.log_mut(number) else { return };
            let outcome = slot_log.publish(to_merged_frame(&frame, me, oseq, true), false, &rules);
            if let PublishOutcome::Refuse(why) = outcome {
                tracing::warn!(
                    slot = number,
                    ?why,
                    "could not add in-memory history to the new epoch; those messages are lost"
                );
                break;
            }
            self.apply_outcome(number, outcome, Waiter::Remote { node: me.node, shard: MERGED, oseq }, now_ms);
        }
        self.publish_held(number, now, now_ms);
        self.commit_tail(number, now_ms);
    }

    /// Advances the merge of this node's frames into another owner's log: sends the next frames, reads more from the
    /// store, or finishes.
    pub(super) fn merge(&mut self, number: u16, now: Instant, now_ms: u64) {
        let Some(owner_state) = self.terms.as_owner_mut(number) else {
            return self.backfill.continue_merge(number, &mut self.terms, &mut self.cx);
        };
        if let Some(merge) = owner_state.merge_mut()
            && merge.advance(number, &mut self.cx)
        {
            let into = merge.target();
            // The winning epoch now has all these frames, under new offsets.
            self.cx.disk.forget(number, &mut self.cx.outputs);
            self.enter_term(number, into, now, now_ms);
        }
    }

    /// Abandons the owner's merge, and opens the slot for publishes again.
    pub(super) fn stop_merging(&mut self, number: u16, now: Instant, now_ms: u64) {
        if let Some(owner_state) = self.terms.as_owner_mut(number) {
            owner_state.abort_merge();
        }
        self.publish_held(number, now, now_ms);
        self.commit_tail(number, now_ms);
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

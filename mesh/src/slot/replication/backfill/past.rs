//! Reconciles the old frames on a new replica's disk, which may include the last copy of a message.
//!
//! A node that restarts or comes from another epoch may hold frames that the owner lacks. Before its disk is rewritten,
//! it merges those frames into the owner's log, as after a partition. Usually there are none, and the owner's term
//! history proves that. Otherwise the replica first lists the owner's stored frames, which may include those of
//! another disk with the same messages.
//!
//! Invariants:
//! - Frames committed meanwhile are buffered and written afterwards.
//! - Only the owner can receive the old frames. If it stays silent, the replica keeps them and starts a new epoch.

use std::{collections::HashSet, sync::Arc};

use bytes::Bytes;

use super::{Backfill, backfill_since, mark_disk_incomplete};
use crate::{
    slot::{
        context::Context,
        log::SlotLog,
        merge::Merge,
        terms::{BackfillStep, ReplicaState, Role, Source, Terms},
    },
    wire::message::{Frame, plain},
};

/// The most frames and payload bytes buffered during the reconciliation. Beyond either limit, the buffer is dropped and
/// the backfill fetches those frames.
const HELD_MAX: usize = 1_024;
const HELD_BYTES_MAX: usize = 1024 * 1024;

impl BackfillStep {
    /// Whether this step sends a request.
    pub(super) fn sends_request(&self) -> bool {
        !matches!(self, BackfillStep::Merge | BackfillStep::Done)
    }
}

impl Backfill {
    /// Reconciles this disk's old frames with the owner, after the replica has all rooms and before it fetches the
    /// stored frames.
    pub(super) fn reconcile_disk(&mut self, number: u16, terms: &mut Terms, cx: &mut Context) {
        let is_due = |copy: &&mut ReplicaState| {
            copy.contacted && copy.merge.is_none() && matches!(copy.step, BackfillStep::Disk(0) | BackfillStep::Merge)
        };
        let copy = terms.as_replica_mut(number).filter(is_due);
        let (Some(copy), true) = (copy, self.pending_rewrites.contains_key(&number)) else { return };
        let Some(slot_log) = &copy.slot_log else { return };
        let known = slot_log.starts.known(slot_log.last_offset);
        if cx.disk.adopt(number, slot_log.term.lineage, &known, &mut cx.outputs) {
            return self.finish_reconcile(number, terms, cx);
        }
        if copy.source != Source::Owner {
            copy.source = Source::Unavailable;
            return;
        }
        if copy.step == BackfillStep::Disk(0) {
            (copy.step, copy.origins) = (BackfillStep::Compare(0), HashSet::new());
            return;
        }
        let (origins, skipped) = (std::mem::take(&mut copy.origins), slot_log.starts.skipped());
        copy.step = BackfillStep::Merge;
        let base = cx.scans.merge_base(number);
        let Some(state) = terms.get_mut(number) else { return };
        let term = state.term;
        if let Some(copy) = state.as_replica_mut() {
            copy.merge = Some(Box::new(Merge::new(term, known, origins, base).including(skipped)));
        }
        self.continue_merge(number, terms, cx);
    }

    /// The running transfer of this node's frames of the slot to the owner of another epoch, whatever this node's role.
    pub(crate) fn merge_mut<'a>(&'a mut self, number: u16, terms: &'a mut Terms) -> Option<&'a mut Merge> {
        match &mut terms.get_mut(number)?.role {
            Role::Owner(owner_state) => owner_state.merge_mut(),
            Role::Replica(copy) => copy.merge.as_deref_mut(),
            Role::Observer(_) => self.offers.get_mut(&number)?.merge.as_mut(),
        }
    }

    /// Takes the next step in merging this disk's frames into the log of the slot's owner. When the merge is complete,
    /// deletes the slot from this disk.
    pub(crate) fn continue_merge(&mut self, number: u16, terms: &mut Terms, cx: &mut Context) {
        if self.merge_mut(number, terms).is_some_and(|merge| merge.advance(number, cx)) {
            self.rewrite_disk(number, terms, cx);
        }
    }

    /// Like [`Backfill::continue_merge`], but first resends frames that may have been lost.
    pub(crate) fn retry_merge(&mut self, number: u16, terms: &mut Terms, cx: &mut Context) {
        if self.merge_mut(number, terms).is_some_and(|merge| merge.retry(number, cx)) {
            self.continue_merge(number, terms, cx);
        }
    }

    /// Whether this replica's disk may have frames of the slot that the owner lacks.
    pub(crate) fn is_rewriting(&self, number: u16) -> bool {
        self.pending_rewrites.contains_key(&number)
    }

    /// Writes a committed frame to the store, or holds it back while the disk may have frames that the owner lacks.
    pub(crate) fn store(&mut self, number: u16, frame: Arc<Frame>, encoded: &Bytes, cx: &mut Context) {
        match self.pending_rewrites.get_mut(&number) {
            Some(held) => held.push(frame),
            None => cx.disk.append(frame, plain(encoded), &mut cx.outputs),
        }
    }

    /// Deletes the slot from this disk once the owner has all its frames. A replica then writes the owner's log
    /// instead.
    fn rewrite_disk(&mut self, number: u16, terms: &mut Terms, cx: &mut Context) {
        cx.disk.forget(number, &mut cx.outputs);
        self.offers.remove(&number);
        self.finish_reconcile(number, terms, cx);
    }

    /// Ends the reconciliation: the disk now has only frames of the owner's log. A replica writes the buffered frames
    /// and fetches the rest.
    fn finish_reconcile(&mut self, number: u16, terms: &mut Terms, cx: &mut Context) {
        let held = self.pending_rewrites.remove(&number).unwrap_or_default();
        mark_disk_incomplete(number, terms, cx);
        for frame in held {
            let bytes = frame.encode();
            cx.disk.append(frame, bytes, &mut cx.outputs);
        }
        let since = backfill_since(number, terms, cx);
        if let Some(copy) = terms.as_replica_mut(number) {
            (copy.step, copy.merge) = (BackfillStep::Disk(since), None);
            self.continue_backfill(number, terms, cx);
            self.request_backfill_pages(terms, cx);
        }
    }

    /// Drops the buffered frames if they exceed the limits, and extends the backfill to cover them.
    pub(crate) fn limit_rewrite_buffer(&mut self, number: u16, terms: &mut Terms) {
        let Some(held) = self.pending_rewrites.get_mut(&number) else { return };
        let bytes: usize = held.iter().map(|frame| frame.payload.len()).sum();
        if (held.len() > HELD_MAX || bytes > HELD_BYTES_MAX)
            && let Some(copy) = terms.as_replica_mut(number)
            && let Some(slot_log) = &copy.slot_log
        {
            held.clear();
            copy.fence = slot_log.committed;
        }
    }

    /// Takes what a replica holds when it starts a new epoch: its log if that has no holes, and its buffered frames.
    /// The frames of a log with holes are added to the latter.
    pub(crate) fn salvage_replica(
        &mut self,
        number: u16,
        copy: ReplicaState,
        cx: &mut Context,
    ) -> (Option<SlotLog>, Vec<Arc<Frame>>) {
        let mut held = self.pending_rewrites.remove(&number).unwrap_or_default();
        let Some(slot_log) = copy.slot_log else { return (None, held) };
        cx.disk.note_head(number, slot_log.last_offset);
        if copy.step == BackfillStep::Done {
            return (Some(slot_log), held);
        }
        held.extend(slot_log.into_frames());
        held.sort_unstable_by_key(|frame| frame.n);
        held.dedup_by_key(|frame| frame.n);
        (None, held)
    }
}

//! Reconciles the old frames on a new replica's disk, which may include the last copy of a message.
//!
//! A node that restarts or comes from another epoch may hold frames that the owner lacks. Before its disk is rewritten,
//! it merges those frames into the owner's log, as after a partition. Usually there are none, and the owner's term
//! history proves that. If that history is incomplete, because the owner started from a disk or an unfinished backfill,
//! the replica first lists the owner's stored frames.
//!
//! Invariants:
//! - Frames committed meanwhile are buffered and written afterwards.
//! - If the owner is silent and this copy is needed for a failover, the old frames are discarded so that they do not
//!   delay it.

use std::{collections::HashSet, sync::Arc};

use bytes::Bytes;

use super::{Backfill, backfill_since, mark_disk_incomplete};
use crate::{
    slot::{
        context::Context,
        election::{Copy, Hole, Role, Source, Terms},
        log::Book,
        partition::Merge,
    },
    wire::{message::Frame, triple::plain},
};

/// The most frames and payload bytes buffered during the reconciliation. Beyond either limit, the buffer is dropped and
/// the backfill fetches those frames.
const HELD_MAX: usize = 1_024;
const HELD_BYTES_MAX: usize = 1024 * 1024;

impl Hole {
    /// Whether this step sends a request.
    pub(super) fn asks(&self) -> bool {
        match self {
            Hole::Starts | Hole::Replicated | Hole::Rooms(_) | Hole::Compared(_) | Hole::Disk(_) => true,
            Hole::Brought | Hole::Closed => false,
        }
    }
}

impl Backfill {
    /// Reconciles this disk's old frames with the owner, after the replica has all rooms and before it fetches the
    /// stored frames.
    pub(super) fn reconcile_disk(&mut self, number: u16, terms: &mut Terms, cx: &mut Context) {
        let is_due =
            |copy: &&mut Copy| copy.met && copy.brings.is_none() && matches!(copy.hole, Hole::Disk(0) | Hole::Brought);
        let copy = terms.as_replica_mut(number).filter(is_due);
        let (Some(copy), true) = (copy, self.pending_rewrites.contains_key(&number)) else { return };
        let Some(book) = &copy.book else { return };
        if copy.source != Source::Owner {
            return self.rewrite_disk(number, terms, cx);
        }
        let known = book.starts.known(book.n);
        if cx.disk.adopt(number, book.term.lineage, &known, &mut cx.outputs) {
            return self.finish_reconcile(number, terms, cx);
        }
        if copy.hole == Hole::Disk(0) && !book.starts.know_all(book.n) {
            (copy.hole, copy.places) = (Hole::Compared(0), HashSet::new());
            return;
        }
        let places = std::mem::take(&mut copy.places);
        copy.hole = Hole::Brought;
        let base = cx.scans.merge_base(number);
        let Some(seat) = terms.get_mut(number) else { return };
        let term = seat.term;
        if let Some(copy) = seat.copy_mut() {
            copy.brings = Some(Box::new(Merge::new(term, known, places, base)));
        }
        self.continue_merge(number, terms, cx);
    }

    /// The merge that this node runs in the slot, in any role.
    pub(crate) fn merge_mut<'a>(&'a mut self, number: u16, terms: &'a mut Terms) -> Option<&'a mut Merge> {
        match &mut terms.get_mut(number)?.role {
            Role::Leads(lead) => lead.merge.as_mut(),
            Role::Copies(copy) => copy.brings.as_deref_mut(),
            Role::Watches(_) => self.offers.get_mut(&number)?.brings.as_mut(),
        }
    }

    /// Takes the next step in the merge of a slot that another node owns. When it is complete, the disk forgets the
    /// slot.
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
    pub(crate) fn store(&mut self, number: u16, frame: Arc<Frame>, keep: &Bytes, cx: &mut Context) {
        match self.pending_rewrites.get_mut(&number) {
            Some(held) => held.push(frame),
            None => cx.disk.append(frame, plain(keep), &mut cx.outputs),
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
            (copy.hole, copy.brings) = (Hole::Disk(since), None);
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
            && let Some(book) = &copy.book
        {
            held.clear();
            copy.fence = book.shown;
        }
    }

    /// Salvages a replica's state: its log if that has no holes, and otherwise its individual frames.
    pub(crate) fn salvage_replica(
        &mut self,
        number: u16,
        copy: Copy,
        cx: &mut Context,
    ) -> (Option<Book>, Vec<Arc<Frame>>) {
        let mut held = self.pending_rewrites.remove(&number).unwrap_or_default();
        let Some(book) = copy.book else { return (None, held) };
        cx.disk.note_head(number, book.n);
        if copy.hole == Hole::Closed {
            return (Some(book), held);
        }
        held.extend(book.into_frames());
        held.sort_unstable_by_key(|frame| frame.n);
        held.dedup_by_key(|frame| frame.n);
        (None, held)
    }
}

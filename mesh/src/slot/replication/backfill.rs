//! Backfill: a replica fetches, page by page, the part of a slot's log that it lacks.
//!
//! It first fetches the rooms with their recent frames and the recent publishes, then the frames on disk after its own
//! prefix of the log. Newer frames arrive in the lane meanwhile, so a page has to be right only for the moment in which
//! it was made.
//!
//! Invariants: the replica requests pages only as fast as its store writes them; a request that fails is repeated at
//! the slot's next check; the replica reports that it is in sync only after its store has confirmed the last page.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use bytes::Bytes;

use crate::{
    NodeId,
    slot::{
        api::{Output, WriteStage},
        context::{Context, Due},
        log::{Scanned, SlotLog},
        terms::{BackfillStep, Durability, ReplicaState, Role, Source, TermState, Terms},
    },
    wire::{message::Frame, request::Request, term::TermId},
};

mod offer;
mod page;
mod past;
mod requests;
mod source;

use offer::Offer;
#[cfg(fuzzing)]
pub(crate) use page::assert_one_page;
use page::{Page, PageRequest};
pub(crate) use page::{RoomsPage, take_frame};
use requests::{Requests, Running};
use source::REFUSED;
pub(crate) use source::{accept_store_loss, serve_page, serve_scanned};

/// The transfers of history between this node's store and the owners of its slots.
#[derive(Debug, Default)]
pub(crate) struct Backfill {
    requests: Requests,
    /// Slots that have frames on this node's disk although this node is neither their owner nor their replica.
    offers: BTreeMap<u16, Offer>,
    /// The slots for which this replica's disk may hold frames that the owner lacks, each with the newly committed
    /// frames that are buffered until the disk is reconciled.
    pending_rewrites: BTreeMap<u16, Vec<Arc<Frame>>>,
}

/// The node that a replica fetches its pages from.
fn source_of(state: &TermState, copy: &ReplicaState) -> Option<NodeId> {
    match copy.source {
        Source::Owner => Some(state.term.triple.owner.node),
        Source::Witness => state.term.triple.witness.map(|witness| witness.node),
        Source::Unavailable => None,
    }
}

impl Backfill {
    /// Starts the backfill when the owner of the term first contacts the replica. `at` is the owner's commit offset and
    /// the term of that frame. As in Raft's log matching, the replica keeps its log if it agrees at that offset, and
    /// otherwise starts an empty log after it.
    pub(crate) fn begin_backfill(
        &mut self,
        number: u16,
        term: TermId,
        at: (u64, TermId),
        base: u64,
        terms: &mut Terms,
        cx: &mut Context,
    ) {
        let Some(copy) = terms.as_replica_mut(number) else { return };
        (copy.contacted, copy.base) = (true, base.max(at.0));
        // The replica's log may extend beyond the owner's commit offset, but only with frames of the owner's epoch.
        let goes_on = |slot_log: &SlotLog| {
            slot_log.starts.term_at(slot_log.last_offset).is_some_and(|last| last.lineage == term.lineage)
        };
        let agrees = |slot_log: &SlotLog| {
            slot_log.last_offset >= at.0
                && slot_log.starts.term_at(at.0) == Some(at.1)
                && (slot_log.last_offset == at.0 || goes_on(slot_log))
        };
        if let Some(slot_log) = copy.slot_log.as_mut().filter(|slot_log| agrees(slot_log)) {
            let before = std::mem::replace(&mut slot_log.term, term).lineage;
            if !self.pending_rewrites.contains_key(&number) {
                let complete = copy.step == BackfillStep::Done && cx.disk.complete_log(number) == Some(before);
                let first_missing = (!complete).then(|| cx.disk.prefix(number, before).unwrap_or(0));
                cx.disk.mark(number, term.lineage, first_missing, &mut cx.outputs);
            }
            if copy.step != BackfillStep::Done {
                // The backfill continues, perhaps from another owner.
                copy.restart();
            }
        } else {
            (copy.slot_log, copy.complete, copy.fence) = (Some(SlotLog::new(term, at.0, at.1)), false, at.0);
            copy.restart();
            self.pending_rewrites.remove(&number);
            if cx.disk.prefix(number, term.lineage).is_none() && cx.disk.holds(number) {
                // The disk holds frames that are not known to be in the owner's log, so they must be reconciled first.
                self.pending_rewrites.insert(number, Vec::new());
            } else if at.0 == 0 {
                // The slot is new, so there is nothing to backfill: all its frames arrive through normal replication.
                copy.step = BackfillStep::Done;
                cx.disk.mark(number, term.lineage, None, &mut cx.outputs);
            } else {
                mark_disk_incomplete(number, terms, cx);
            }
        }
        self.continue_backfill(number, terms, cx);
        self.request_backfill_pages(terms, cx);
    }

    /// Takes the next step of a replica that is not in sync: queues a request for a page, or has the store confirm the
    /// copy.
    pub(crate) fn continue_backfill(&mut self, number: u16, terms: &mut Terms, cx: &mut Context) {
        let Some(copy) = terms.as_replica_mut(number).filter(|copy| copy.contacted) else { return };
        if let (BackfillStep::Done, false, Some(slot_log)) = (&copy.step, cx.disk.is_complete(number), &copy.slot_log) {
            // The store has lost frames, so the backfill starts again.
            copy.fence = slot_log.committed;
            copy.restart();
        }
        copy.update_complete();
        if copy.step.sends_request() {
            self.requests.enqueue(number);
        } else if copy.step == BackfillStep::Done && copy.durability == Durability::Unknown {
            let id = cx.outputs.next_id();
            copy.durability = Durability::Requested(id);
            cx.outputs.push_back(Output::Confirm { slot: number, id, stage: WriteStage::Durable });
        }
    }

    /// Sends requests for the waiting slots, as many as the store has room for.
    pub(crate) fn request_backfill_pages(&mut self, terms: &Terms, cx: &mut Context) {
        while let Some(slot) = self.requests.next(cx.stores.backfill_window()) {
            let Some((from, page)) = self.next_page(slot, terms, cx).filter(|(from, _)| cx.liveness.is_linked(*from))
            else {
                continue;
            };
            let request = match page.step {
                BackfillStep::CheckReplica => Request::Seats { slot }.encode(),
                BackfillStep::Starts | BackfillStep::Rooms(_) | BackfillStep::Compare(_) | BackfillStep::Disk(_) => {
                    Request::Copy { slot, after: &page.encode() }.encode()
                }
                BackfillStep::Merge | BackfillStep::Done => continue,
            };
            let id = cx.outputs.fetch(from, request);
            self.requests.start(id, Running { slot, step: page.step });
        }
    }

    /// Whether periodic ticks are needed, because a slot is waiting to request the next page of its backfill.
    pub(crate) fn needs_ticks(&self) -> bool {
        self.requests.has_waiting()
    }

    /// The page that the slot needs next, and the node to request it from.
    fn next_page(&self, number: u16, terms: &Terms, cx: &Context) -> Option<(NodeId, PageRequest)> {
        let state = terms.get(number)?;
        let Role::Replica(copy) = &state.role else {
            let first_missing = self.offers.get(&number)?.step.clone();
            return Some((
                state.term.triple.owner.node,
                PageRequest { step: first_missing, fence: (0, TermId::default()), since: 0 },
            ));
        };
        let slot_log = copy.slot_log.as_ref().filter(|_| copy.contacted)?;
        let fence = (copy.fence, slot_log.starts.term_at(copy.fence).unwrap_or_default());
        Some((
            source_of(state, copy)?,
            PageRequest { step: copy.step.clone(), fence, since: backfill_since(number, terms, cx) },
        ))
    }

    /// Switches the backfill to another source, because the current one is unresponsive or refuses. An unfinished
    /// backfill starts again.
    pub(crate) fn switch_source(&mut self, number: u16, source: Source, terms: &mut Terms) {
        let Some(copy) = terms.as_replica_mut(number) else { return };
        if copy.source != source && copy.step != BackfillStep::Done {
            copy.restart();
            self.requests.cancel(number);
            self.requests.enqueue(number);
        }
        copy.source = source;
    }

    /// Handles the reply to a backfill request. Returns `false` if `read` is not a backfill request.
    pub(crate) fn handle_backfill_reply(
        &mut self,
        read: u64,
        body: Option<&Bytes>,
        now: Instant,
        terms: &mut Terms,
        cx: &mut Context,
    ) -> bool {
        let Some(request) = self.requests.finish(read) else { return false };
        let number = request.slot;
        let page = || Page::decode(body?.clone(), number).ok();
        if request.step == BackfillStep::CheckReplica {
            self.handle_replicated(number, body, terms, cx);
        } else if self.offers.contains_key(&number) {
            self.handle_offered(number, &request.step, page(), terms, cx);
        } else if let Some(page) = page() {
            self.handle_page(&request, page, now, terms, cx);
        } else if body.is_some_and(|body| body[..] == REFUSED) {
            self.give_up_source(number, terms);
        }
        self.request_backfill_pages(terms, cx);
        true
    }

    /// Turns to the next source, because the current one cannot serve this replica's log.
    fn give_up_source(&mut self, number: u16, terms: &mut Terms) {
        let Some(copy) = terms.as_replica_mut(number) else { return };
        if copy.source == Source::Witness {
            copy.source = Source::Unavailable;
        } else if !self.pending_rewrites.contains_key(&number) {
            self.switch_source(number, Source::Witness, terms);
        }
    }

    fn handle_page(&mut self, request: &Running, page: Page, now: Instant, terms: &mut Terms, cx: &mut Context) {
        let (number, since) = (request.slot, backfill_since(request.slot, terms, cx));
        let copy = terms.as_replica_mut(number);
        // Ignore the page if the backfill has restarted since it was requested.
        let Some(copy) = copy.filter(|copy| copy.step == request.step) else { return };
        let Some(slot_log) = &mut copy.slot_log else { return };
        match (page, &copy.step) {
            (Page::Rooms(page), BackfillStep::Rooms(_)) if !page.continues(slot_log, copy.fence) => {
                return self.give_up_source(number, terms);
            }
            (Page::Rooms(page), BackfillStep::Rooms(_)) => {
                let more = page.more.clone();
                page.merge_into(slot_log, copy.fence, &cx.config.limits, now);
                copy.step = if more.is_empty() { BackfillStep::Disk(since) } else { BackfillStep::Rooms(more) };
                if cx.disk.unmark_if_diverged(number, &slot_log.starts.skipped()) {
                    // The disk is no prefix of the log after all. Its rewrite also removes the frames stored meanwhile.
                    self.pending_rewrites.insert(number, Vec::new());
                    copy.fence = slot_log.committed;
                    copy.restart();
                }
            }
            (Page::Disk(scanned), BackfillStep::Compare(_)) => {
                copy.origins.extend(scanned.frames.iter().flat_map(|frame| frame.held_keys()));
                copy.step = if scanned.next == 0 { BackfillStep::Merge } else { BackfillStep::Compare(scanned.next) };
            }
            (Page::Disk(Scanned { frames, next }), &BackfillStep::Disk(cursor)) => {
                let (epoch, fence) = (slot_log.term.lineage, copy.fence);
                if let Some(from) = copy.rewind_for_edits(cursor, &frames) {
                    copy.step = BackfillStep::Disk(from);
                    cx.disk.mark(number, epoch, Some(from), &mut cx.outputs);
                    return self.continue_backfill(number, terms, cx);
                }
                let is_last = next == 0 || next >= fence;
                copy.step = if is_last { BackfillStep::Done } else { BackfillStep::Disk(next) };
                for frame in frames.into_iter().filter(|frame| frame.n <= fence) {
                    let bytes = frame.encode();
                    cx.disk.append(frame, bytes, &mut cx.outputs);
                }
                cx.disk.mark(number, epoch, (!is_last).then_some(next), &mut cx.outputs);
            }
            // The page does not match the current step of the backfill.
            (Page::Rooms(_) | Page::Disk(_), _) => return,
        }
        cx.stats.progress.advance();
        self.reconcile_disk(number, terms, cx);
        self.continue_backfill(number, terms, cx);
    }

    /// Records the store's reply to [`Output::Confirm`]. If the backfilled data is durable, this replica schedules the
    /// ack that reports it as in sync.
    pub(crate) fn handle_confirmed(&mut self, slot: u16, id: u64, durable: bool, terms: &mut Terms, cx: &mut Context) {
        let copy = terms.as_replica_mut(slot);
        if let Some(copy) = copy.filter(|copy| copy.durability == Durability::Requested(id)) {
            copy.durability = if durable { Durability::Confirmed } else { Durability::Unknown };
            if durable {
                cx.outputs.schedule(Due::Ack, slot);
            }
        }
        // A confirmation means that the store's write queue has drained, so more pages can be requested.
        self.request_backfill_pages(terms, cx);
    }

    /// After the store has lost data, fetches every replicated slot again.
    pub(crate) fn handle_store_loss(&mut self, terms: &mut Terms, cx: &mut Context) {
        cx.disk.lose(&mut cx.outputs);
        let copies = terms.iter().filter(|(_, state)| matches!(state.role, Role::Replica(_)));
        for number in copies.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.requests.cancel(number);
            if let Some(copy) = terms.as_replica_mut(number)
                && let Some(slot_log) = &copy.slot_log
            {
                // Frames that arrived through normal replication may be lost too, so backfill up to the commit offset.
                copy.fence = slot_log.committed;
                if matches!(copy.step, BackfillStep::Disk(_)) {
                    copy.restart();
                }
            }
            self.continue_backfill(number, terms, cx);
            cx.outputs.schedule(Due::Ack, number);
        }
    }

    /// Cancels the slot's transfers at the end of a term. The buffered frames are kept only if this node is the replica
    /// in the next term.
    pub(crate) fn end_term(&mut self, number: u16, is_replica: bool) {
        self.offers.remove(&number);
        self.requests.cancel(number);
        if !is_replica {
            // The owner has the frames that were buffered here.
            self.pending_rewrites.remove(&number);
        }
    }
}

/// Marks a replica's disk as incomplete after its prefix of the log. This must precede the append of newer frames.
fn mark_disk_incomplete(number: u16, terms: &Terms, cx: &mut Context) {
    if let Some(TermState { term, role: Role::Replica(_), .. }) = terms.get(number) {
        let prefix = cx.disk.prefix(number, term.id.lineage).unwrap_or(0);
        cx.disk.mark(number, term.id.lineage, Some(prefix), &mut cx.outputs);
    }
}

/// The offset after which a replica needs the frames of its source.
fn backfill_since(number: u16, terms: &Terms, cx: &Context) -> u64 {
    let Some(state @ TermState { role: Role::Replica(_), .. }) = terms.get(number) else { return 0 };
    cx.disk.prefix(number, state.term.id.lineage).unwrap_or(0)
}

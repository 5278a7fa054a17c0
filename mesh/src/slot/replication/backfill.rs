//! Backfill: a replica fetches, page by page, the part of a slot's log that it lacks.
//!
//! It first fetches the rooms with their recent frames and the recent publishes, then the frames on disk after its own prefix of
//! the log. Newer frames arrive in the lane meanwhile, so a page has to be right only for the moment in which it was made.
//!
//! Invariants: the replica requests pages only as fast as its store writes them (`stores`); a request that fails is repeated at
//! the next tick; the replica reports that it is in sync only after its store has confirmed the last page.

use std::time::Instant;

use bytes::Bytes;

use crate::{
    NodeId,
    slot::{
        Effect, Scanned, Slots,
        context::Due,
        election::{Copy, Durability, Hole, Role, Seat, Source},
        log::Book,
    },
    wire::{request::Request, triple::TermId},
};

mod offer;
mod page;
mod past;
mod requests;
mod source;

pub(crate) use offer::Offer;
#[cfg(fuzzing)]
pub(crate) use page::assert_one_page;
use page::{Page, PageRequest};
pub(crate) use page::{RoomsPage, put_frame, take_frame};
pub(crate) use requests::Requests;
use requests::Running;
use source::REFUSED;

impl Slots {
    /// The replica meets the owner of its term, who has committed up to `at`, a frame and the term that stamped it. The replica
    /// keeps its book if that agrees with the owner's, and otherwise starts an empty one behind that frame.
    pub(crate) fn begin_copy(&mut self, number: u16, term: TermId, at: (u64, TermId), base: u64) {
        let Some(copy) = self.terms.copy_mut(number) else { return };
        (copy.met, copy.base) = (true, base.max(at.0));
        // The book may go on behind that frame, but only in the owner's lineage.
        let goes_on = |book: &Book| book.starts.of(book.n).is_some_and(|last| last.lineage == term.lineage);
        let agrees =
            |book: &Book| book.n >= at.0 && book.starts.of(at.0) == Some(at.1) && (book.n == at.0 || goes_on(book));
        if let Some(book) = copy.book.as_mut().filter(|book| agrees(book)) {
            let before = std::mem::replace(&mut book.term, term).lineage;
            if !self.pasts.contains_key(&number) {
                let complete = copy.hole == Hole::Closed && self.cx.disk.complete_log(number) == Some(before);
                let hole = (!complete).then(|| self.cx.disk.prefix(number, before).unwrap_or(0));
                self.cx.disk.mark(number, term.lineage, hole, &mut self.cx.outputs);
            }
            if copy.hole != Hole::Closed {
                // The backfill continues, perhaps from another owner.
                copy.restart();
            }
        } else {
            (copy.book, copy.whole, copy.fence) = (Some(Book::new(term, at.0, at.1)), false, at.0);
            copy.restart();
            self.pasts.remove(&number);
            if self.cx.disk.prefix(number, term.lineage).is_none() && self.cx.disk.holds(number) {
                // The owner may lack some of these frames.
                self.pasts.insert(number, Vec::new());
            } else if at.0 == 0 {
                // The slot is new: all its frames arrive in the lane.
                copy.hole = Hole::Closed;
                self.cx.disk.mark(number, term.lineage, None, &mut self.cx.outputs);
            } else {
                self.open_hole(number);
            }
        }
        self.continue_copy(number);
        self.ask_for_copies();
    }

    /// Marks a replica's disk as incomplete behind its prefix of the log. This must precede the append of newer frames.
    fn open_hole(&mut self, number: u16) {
        if let Some(Seat { term, role: Role::Copies(_), .. }) = self.terms.get(number) {
            let prefix = self.cx.disk.prefix(number, term.id.lineage).unwrap_or(0);
            self.cx.disk.mark(number, term.id.lineage, Some(prefix), &mut self.cx.outputs);
        }
    }

    /// Takes the next step of a replica that is not in sync: queues a request for a page, or has the store confirm the copy.
    pub(crate) fn continue_copy(&mut self, number: u16) {
        let Some(copy) = self.terms.copy_mut(number).filter(|copy| copy.met) else { return };
        if let (Hole::Closed, false, Some(book)) = (&copy.hole, self.cx.disk.is_complete(number), &copy.book) {
            // The store lost frames that it had.
            copy.fence = book.shown;
            copy.restart();
        }
        copy.look();
        if copy.hole.asks() {
            self.requests.want(number);
        } else if copy.hole == Hole::Closed && copy.durability == Durability::Unknown {
            let id = self.cx.outputs.next_id();
            copy.durability = Durability::Requested(id);
            self.cx.outputs.push(Effect::Confirm { slot: number, id });
        }
    }

    /// The store's reply to [`Effect::Confirm`].
    pub fn handle_confirmed(&mut self, slot: u16, id: u64, durable: bool) {
        let copy = self.terms.copy_mut(slot);
        if let Some(copy) = copy.filter(|copy| copy.durability == Durability::Requested(id)) {
            copy.durability = if durable { Durability::Confirmed } else { Durability::Unknown };
            if durable {
                self.cx.outputs.schedule(Due::Ack, slot);
            }
        }
        // The store has just emptied its queue.
        self.ask_for_copies();
    }

    /// The running store lost an unknown part of its content. Replicas here fetch their slots again, and owners hand theirs
    /// over to a replica that is in sync.
    pub fn handle_store_loss(&mut self) {
        self.cx.disk.lose(&mut self.cx.outputs);
        let copies = self.terms.iter().filter(|(_, seat)| matches!(seat.role, Role::Copies(_)));
        for number in copies.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.requests.cancel(number);
            if let Some(copy) = self.terms.copy_mut(number)
                && let Some(book) = &copy.book
            {
                // Frames that arrived in the lane may be lost too.
                copy.fence = book.shown;
                if matches!(copy.hole, Hole::Disk(_)) {
                    copy.restart();
                }
            }
            self.continue_copy(number);
            self.cx.outputs.schedule(Due::Ack, number);
        }
    }

    /// Sends requests for the waiting slots, as many as the store has room for.
    pub(crate) fn ask_for_copies(&mut self) {
        while let Some(slot) = self.requests.next(self.cx.stores.backfill_window()) {
            let Some((from, page)) = self.next_page(slot).filter(|(from, _)| self.cx.liveness.is_linked(*from)) else {
                continue;
            };
            let request = match page.hole {
                Hole::Replicated => Request::Seats { slot }.encode(),
                Hole::Starts | Hole::Rooms(_) | Hole::Compared(_) | Hole::Disk(_) => {
                    Request::Copy { slot, after: &page.encode() }.encode()
                }
                Hole::Brought | Hole::Closed => continue,
            };
            let id = self.cx.outputs.fetch(from, request);
            self.requests.start(id, Running { slot, hole: page.hole, by_offset: self.cx.stores.is_current(from) });
        }
    }

    /// The page that the slot needs next, and the node that has it.
    fn next_page(&self, number: u16) -> Option<(NodeId, PageRequest)> {
        let seat = self.terms.get(number)?;
        let Role::Copies(copy) = &seat.role else {
            let hole = self.offers.get(&number)?.hole.clone();
            return Some((seat.term.triple.owner.node, PageRequest { hole, fence: (0, TermId::default()), since: 0 }));
        };
        let book = copy.book.as_ref().filter(|_| copy.met)?;
        let fence = (copy.fence, book.starts.of(copy.fence).unwrap_or_default());
        Some((
            source_of(seat, copy)?,
            PageRequest { hole: copy.hole.clone(), fence, since: self.backfill_since(number) },
        ))
    }

    /// The offset after which a replica needs the frames of its source.
    fn backfill_since(&self, number: u16) -> u64 {
        let Some(seat @ Seat { role: Role::Copies(copy), .. }) = self.terms.get(number) else { return 0 };
        let by_offset = source_of(seat, copy).is_some_and(|source| self.cx.stores.is_current(source));
        self.cx.disk.prefix(number, seat.term.id.lineage).filter(|_| by_offset).unwrap_or(0)
    }

    /// The source of the pages so far is silent or refuses: the backfill starts again with another.
    pub(crate) fn turn_to(&mut self, number: u16, source: Source) {
        let Some(copy) = self.terms.copy_mut(number) else { return };
        if copy.source != source && copy.hole != Hole::Closed {
            copy.restart();
            self.requests.cancel(number);
            self.requests.want(number);
        }
        copy.source = source;
    }

    /// The reply to a request; `false` if that was no backfill request.
    pub(crate) fn handle_copied(&mut self, read: u64, body: Option<&Bytes>, now: Instant, now_ms: u64) -> bool {
        let Some(request) = self.requests.finish(read) else { return false };
        let number = request.slot;
        let page = || Page::decode(body?.clone(), number).ok();
        if request.hole == Hole::Replicated {
            self.handle_replicated(number, body);
        } else if self.offers.contains_key(&number) {
            self.handle_offered(number, &request.hole, page(), now, now_ms);
        } else if let Some(page) = page() {
            self.handle_page(&request, page, now, now_ms);
        } else if body.is_some_and(|body| body[..] == REFUSED)
            && let Some(copy) = self.terms.copy_mut(number)
        {
            if copy.source == Source::Witness {
                copy.source = Source::Nobody;
            } else if !self.pasts.contains_key(&number) {
                self.turn_to(number, Source::Witness);
            }
        }
        self.ask_for_copies();
        true
    }

    fn handle_page(&mut self, request: &Running, page: Page, now: Instant, now_ms: u64) {
        let (number, since) = (request.slot, self.backfill_since(request.slot));
        let copy = self.terms.copy_mut(number);
        // The backfill may have started again meanwhile.
        let Some(copy) = copy.filter(|copy| copy.hole == request.hole) else { return };
        let Some(book) = &mut copy.book else { return };
        match (page, &copy.hole) {
            (Page::Rooms(page), Hole::Rooms(_)) => {
                let more = page.more.clone();
                page.merge_into(book, copy.fence, &self.cx.config.limits, now);
                copy.hole = if more.is_empty() { Hole::Disk(since) } else { Hole::Rooms(more) };
            }
            (Page::Disk(scanned), Hole::Compared(_)) => {
                copy.places.extend(scanned.frames.iter().map(|frame| (frame.lineage, frame.n)));
                copy.hole = if scanned.next == 0 { Hole::Brought } else { Hole::Compared(scanned.next) };
            }
            (Page::Disk(Scanned { frames, next }), Hole::Disk(_)) => {
                let (lineage, fence) = (book.term.lineage, copy.fence);
                let is_last = next == 0 || (request.by_offset && next >= fence);
                copy.hole = if is_last { Hole::Closed } else { Hole::Disk(next) };
                for frame in frames.into_iter().filter(|frame| frame.n <= fence) {
                    let bytes = frame.encode();
                    self.cx.disk.append(frame, bytes, &mut self.cx.outputs);
                }
                if is_last || request.by_offset {
                    self.cx.disk.mark(number, lineage, (!is_last).then_some(next), &mut self.cx.outputs);
                }
            }
            // It is the reply to another kind of request.
            (Page::Rooms(_) | Page::Disk(_), _) => return,
        }
        self.cx.stats.progress.advance();
        self.look_at_past(number, now, now_ms);
        self.continue_copy(number);
    }
}

/// The node that a replica fetches its pages from.
fn source_of(seat: &Seat, copy: &Copy) -> Option<NodeId> {
    match copy.source {
        Source::Owner => Some(seat.term.triple.owner.node),
        Source::Witness => seat.term.triple.witness.map(|witness| witness.node),
        Source::Nobody => None,
    }
}

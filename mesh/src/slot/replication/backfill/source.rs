//! The source side of a backfill: serves pages of a slot to a replica, and routes the results of store scans.
//!
//! Invariant: no page holds an uncommitted frame.

use std::time::Instant;

use bytes::Bytes;

use super::page::{PageRequest, RoomsPage, encode_disk};
use crate::{
    slot::{
        Scanned, Slots,
        context::Scanner,
        election::{Hole, Seat},
        log::Book,
        pubsub::Slot,
    },
    wire::triple::TermId,
};

/// The reply of a node that cannot serve the page.
pub(super) const REFUSED: [u8; 1] = [0];

impl Slots {
    /// Another node requests a page.
    pub(crate) fn handle_copy_request(&mut self, request: u64, slot: u16, body: &[u8]) {
        let Some(PageRequest { hole, fence, since }) = PageRequest::decode(body) else { return self.refuse(request) };
        if self.terms.lead(slot).is_some_and(|lead| lead.recalls) {
            // The first page lists the publishes that the slot has, and the owner is still reading them from its disk.
            return self.refuse(request);
        }
        if hole != Hole::Starts
            && !self.cx.disk.is_complete(slot)
            && let Some(lead) = self.terms.lead_mut(slot)
            && std::mem::replace(&mut lead.refused_replica, true)
        {
            // After the first refusal the replica turned to the witness, which had no copy. This disk is the best there is.
            self.accept_store_loss(slot);
        }
        let Some(book) = self.source_book(slot, fence) else { return self.refuse(request) };
        let body = match hole {
            Hole::Rooms(after) => RoomsPage::of(book, &after, since).encode(),
            Hole::Starts => RoomsPage::starts_of(book).encode(),
            Hole::Disk(after) => {
                return self.cx.scans.start(slot, after, Scanner::Peer(request, slot), &mut self.cx.outputs);
            }
            Hole::Replicated | Hole::Compared(_) | Hole::Brought | Hole::Closed => return self.refuse(request),
        };
        self.cx.outputs.respond(request, body);
    }

    /// If this node owns the slot and its store has lost frames of it, what remains counts as the whole log from now on.
    pub(crate) fn accept_store_loss(&mut self, slot: u16) {
        if let Some(book) = self.slots.book(slot) {
            self.cx.disk.mark(slot, book.term.lineage, None, &mut self.cx.outputs);
        }
    }

    /// This node's book of a slot, if it has everything up to the fence: as the owner, or as the previous replica. The requester
    /// knows that frames up to the fence are committed, so a previous replica commits them here first.
    fn source_book(&mut self, slot: u16, (fence, stamped): (u64, TermId)) -> Option<&Book> {
        self.cx.disk.complete_log(slot)?;
        if !self.slots.is_owned(slot) {
            let agrees = |book: &&Book| book.n >= fence && book.starts.of(fence) == Some(stamped);
            self.terms.get(slot).and_then(Seat::kept).filter(agrees)?;
            let now = self.cx.timers.now()?;
            self.note_shown(slot, fence, now, self.cx.timers.now_ms());
        }
        match self.slots.get(slot) {
            Some(Slot::Owner(book)) => Some(book),
            Some(Slot::Follower(_)) | None => self.terms.get(slot).and_then(Seat::kept),
        }
    }

    fn refuse(&mut self, request: u64) {
        self.cx.outputs.respond(request, Bytes::from_static(&REFUSED));
    }

    /// The store's reply to `Output::Scan`; `None` = it could not read.
    pub fn handle_scanned(&mut self, scan: u64, scanned: Option<Scanned>, now: Instant, now_ms: u64) {
        match (self.cx.scans.finish(scan), scanned) {
            // The scan itself may have found that the store lost frames.
            (Some(Scanner::Peer(request, slot)), Some(scanned)) if self.cx.disk.is_complete(slot) => {
                self.cx.stats.progress.advance();
                self.cx.outputs.respond(request, encode_disk(&scanned));
            }
            (Some(Scanner::Peer(request, _)), _) => self.refuse(request),
            (Some(Scanner::Merge(number)), scanned) => self.handle_merge_scanned(number, scanned, now, now_ms),
            (Some(Scanner::Recall(number)), scanned) => self.handle_recalled(number, scanned, now, now_ms),
            (None, _) => {}
        }
    }
}

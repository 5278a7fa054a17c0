//! What the disk of a new replica has from before: it may be the last copy of a message.
//!
//! Whoever comes back from the dead, or from another lineage, has a disk that nobody asked yet. Before it is written anew, the
//! owner is brought what only that disk has, as at a heal (`heal`). Mostly that is nothing, and the owner's book says so. Where
//! the book does not say what it has of which lineage, because it was begun from a disk or from a torn copy, the owner's
//! disk is looked through first.
//!
//! Invariants: what is shown meanwhile is written behind it; where the owner is silent and this copy is needed, the past does
//! not hold it up and is forgotten.

use std::{collections::HashSet, time::Instant};

use crate::slot::{
    Slots,
    election::{Copy, Hole, Source},
    partition::Merge,
};

/// So much may wait to be written; beyond it, it is copied from the owner with the rest.
const HELD_MAX: usize = 1_024;
const HELD_BYTES_MAX: usize = 1024 * 1024;

impl Hole {
    /// Whether pages are asked for.
    pub(super) fn asks(&self) -> bool {
        match self {
            Hole::Starts | Hole::Replicated | Hole::Rooms(_) | Hole::Compared(_) | Hole::Disk(_) => true,
            Hole::Brought | Hole::Closed => false,
        }
    }
}

impl Slots {
    /// The copy has all rooms, and the owner's disk comes next: first it is seen to what this node's has.
    pub(super) fn look_at_past(&mut self, number: u16, now: Instant, now_ms: u64) {
        let is_due =
            |copy: &&mut Copy| copy.met && copy.brings.is_none() && matches!(copy.hole, Hole::Disk(0) | Hole::Brought);
        let copy = self.terms.copy_mut(number).filter(is_due);
        let (Some(copy), true) = (copy, self.pasts.contains_key(&number)) else { return };
        let Some(book) = &copy.book else { return };
        if copy.source != Source::Owner {
            return self.write_anew(number);
        }
        let known = book.starts.known(book.n);
        if self.cx.disk.adopt(number, book.term.lineage, &known, &mut self.cx.outputs) {
            return self.end_past(number);
        }
        if copy.hole == Hole::Disk(0) && !book.starts.know_all(book.n) {
            (copy.hole, copy.places) = (Hole::Compared(0), HashSet::new());
            return;
        }
        let places = std::mem::take(&mut copy.places);
        copy.hole = Hole::Brought;
        let base = self.cx.scans.merge_base(number);
        let Some(seat) = self.terms.get_mut(number) else { return };
        let term = seat.term;
        if let Some(copy) = seat.copy_mut() {
            copy.brings = Some(Box::new(Merge::new(term, known, places, base)));
        }
        self.merge(number, now, now_ms);
    }

    /// Nothing that the owner lacks is on this disk: it gets what the owner's has, and what was shown since.
    pub(crate) fn write_anew(&mut self, number: u16) {
        self.cx.disk.forget(number, &mut self.cx.outputs);
        self.offers.remove(&number);
        self.end_past(number);
    }

    /// The disk has only frames of the owner's log now: a replica writes what it held back and fetches the rest.
    fn end_past(&mut self, number: u16) {
        let held = self.pasts.remove(&number).unwrap_or_default();
        self.open_hole(number);
        for frame in held {
            let bytes = frame.encode();
            self.cx.disk.append(frame, bytes, &mut self.cx.outputs);
        }
        let since = self.backfill_since(number);
        if let Some(copy) = self.terms.copy_mut(number) {
            (copy.hole, copy.brings) = (Hole::Disk(since), None);
            self.continue_copy(number);
            self.ask_for_copies();
        }
    }

    /// Keeps what waits to be written within bounds.
    pub(crate) fn bound_held(&mut self, number: u16) {
        let Some(held) = self.pasts.get_mut(&number) else { return };
        let bytes: usize = held.iter().map(|frame| frame.payload.len()).sum();
        if (held.len() > HELD_MAX || bytes > HELD_BYTES_MAX)
            && let Some(copy) = self.terms.copy_mut(number)
            && let Some(book) = &copy.book
        {
            held.clear();
            copy.fence = book.shown;
        }
    }
}

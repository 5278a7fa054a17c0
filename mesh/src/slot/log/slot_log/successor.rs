//! A book in other hands: what the next owner of the slot, or the owner of its next lineage, has to know of what is in it.
//!
//! Invariant: whatever may have been shown by somebody else counts as shown to people who may be in another lineage by now.

use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;

use super::{Book, Verdict};
use crate::{
    slot::log::{
        Stamp,
        dedupe::{AGAIN_WINDOW, ID_WINDOW},
    },
    wire::{
        message::{FLAG_PAST, Frame},
        triple::TermId,
    },
};

/// Doubts that are remembered, the newest; what is not stays doubtful.
const DOUBTS_MAX: usize = 4_096;

impl Book {
    /// Whether this publish went to an owner of another lineage before, and nobody here knows what became of it.
    pub(super) fn was_sent_elsewhere(&self, frame: &Frame) -> bool {
        frame.is_again() && ![0, self.term.lineage].contains(&frame.lineage)
    }

    /// Remembers which lineage a frame was sent to first that has just been stamped here.
    pub(super) fn doubt(&mut self, elsewhere: Option<u64>, verdict: &Verdict) {
        if let (Some(lineage), Verdict::Release(_, stamp) | Verdict::Kept(stamp)) = (elsewhere, verdict) {
            self.doubts.insert(stamp.n, lineage);
            if self.doubts.len() > DOUBTS_MAX {
                self.doubts.pop_first();
            }
        }
    }

    /// Frames that nobody saw in `lineage` unless its owner has them, though they were sent there first: it takes them as new.
    pub(crate) fn settled_by(&self, lineage: u64) -> HashSet<u64> {
        let doubts = self.doubts.iter().filter(|(n, sent_to)| **n > self.parted && **sent_to == lineage);
        doubts.map(|(n, _)| *n).collect()
    }

    /// As replica: remembers who published what is shown or inherited.
    pub(crate) fn remember(&mut self, frame: &Frame, now: Instant) {
        let stamp = Stamp { lineage: frame.lineage, n: frame.n };
        self.origins.record(frame.origin, Ok(stamp), now);
        if frame.is_again() {
            self.origins.record_again(frame.origin, stamp, now);
        }
        if !frame.id.is_empty() {
            self.ids.record(&frame.room, &frame.id, stamp, now);
        }
    }

    /// As `remember`, for a frame found on disk, of which more may be known.
    pub(crate) fn recall(&mut self, frame: &Frame, now: Instant, now_ms: u64) {
        let stamp = Stamp { lineage: frame.lineage, n: frame.n };
        let age = Duration::from_millis(now_ms.saturating_sub(frame.time_ms));
        // Remembering every frame would take memory in proportion to the store. Other nodes do not send an old frame again if the
        // book lists its lineage.
        let is_listed = self.starts.of(frame.n).is_some_and(|term| term.lineage == frame.lineage);
        if (frame.is_again() || age < AGAIN_WINDOW || !is_listed) && self.origins.stamped(frame.origin).is_none() {
            self.origins.record_again(frame.origin, stamp, now);
        }
        if age < ID_WINDOW && !frame.id.is_empty() && self.ids.answer(&frame.room, &frame.id, now).is_none() {
            self.ids.record(&frame.room, &frame.id, stamp, now);
        }
    }

    /// The replica becomes the owner: what is in its tail was published.
    pub(crate) fn inherit(&mut self, now: Instant) {
        // Whom the owner before showed them, nobody knows here.
        self.parted = self.n;
        let frames: Vec<Arc<Frame>> = self.tail.iter().map(|tailed| tailed.frame.clone()).collect();
        for frame in frames {
            self.remember(&frame, now);
            let room = self.room(&frame.room);
            room.stamped = room.stamped.max(frame.n);
        }
    }

    /// What the owner before may have shown and this one has not: it is on no disk here, and perhaps nobody else has it any more.
    pub(crate) fn inherited(&self) -> Vec<Arc<Frame>> {
        let tail = self.tail.iter().map(|tailed| tailed.frame.clone());
        tail.take_while(|frame| frame.n <= self.parted).collect()
    }

    /// All frames that memory has.
    pub(crate) fn into_frames(self) -> Vec<Arc<Frame>> {
        let shown = self.rooms.values().flat_map(|room| room.log.range(0, u64::MAX).cloned());
        shown.chain(self.tail.iter().map(|tailed| tailed.frame.clone())).collect()
    }

    /// What nobody was shown becomes part of another lineage.
    pub(crate) fn restamp(&mut self, term: TermId, now: Instant) {
        // Whoever stamped these may have shown them, or will when it wakes.
        let parted = self.parted;
        let past = |n: u64| if n <= parted { FLAG_PAST } else { 0 };
        let mut frames = Vec::with_capacity(self.tail.len());
        for tailed in &mut self.tail {
            let flags = tailed.frame.flags | past(tailed.frame.n);
            let frame = Frame { lineage: term.lineage, term: term.number, flags, ..(*tailed.frame).clone() };
            (tailed.frame, tailed.keep, tailed.said_in) = (Arc::new(frame), Bytes::new(), TermId::default());
            frames.push(tailed.frame.clone());
        }
        self.part();
        self.begin(term);
        if let Some(first) = frames.first() {
            self.starts.begin_again(first.n, term);
        }
        for frame in frames {
            self.remember(&frame, now);
        }
    }
}

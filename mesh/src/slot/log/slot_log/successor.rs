//! Prepares a slot's log for a successor: the next owner, or the owner of a new epoch.
//!
//! Invariant: a frame that another owner may have committed counts as delivered to clients that may now be in another
//! epoch.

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
        message::{FLAG_HISTORY_ONLY, Frame},
        triple::TermId,
    },
};

/// The most frames for which the epoch that first received them is remembered. Older ones count as possibly delivered.
const DOUBTS_MAX: usize = 4_096;

impl Book {
    /// Whether this publish was first sent to the owner of another epoch, with an unknown result.
    pub(super) fn was_sent_elsewhere(&self, frame: &Frame) -> bool {
        frame.is_maybe_duplicate() && ![0, self.term.lineage].contains(&frame.lineage)
    }

    /// Records the other epoch to which a newly appended frame was sent first.
    pub(super) fn doubt(&mut self, elsewhere: Option<u64>, verdict: &Verdict) {
        if let (Some(lineage), Verdict::Release(_, stamp) | Verdict::Kept(stamp)) = (elsewhere, verdict) {
            self.doubts.insert(stamp.n, lineage);
            if self.doubts.len() > DOUBTS_MAX {
                self.doubts.pop_first();
            }
        }
    }

    /// The offsets of frames that were first sent to epoch `lineage` and were delivered there only if its owner has
    /// them. A merge may send them to that owner as new messages.
    pub(crate) fn settled_by(&self, lineage: u64) -> HashSet<u64> {
        let doubts = self.doubts.iter().filter(|(n, sent_to)| **n > self.parted && **sent_to == lineage);
        doubts.map(|(n, _)| *n).collect()
    }

    /// Adds a replicated or inherited frame to the deduplication state.
    pub(crate) fn remember(&mut self, frame: &Frame, now: Instant) {
        let stamp = Stamp { lineage: frame.lineage, n: frame.n };
        self.origins.record(frame.origin, Ok(stamp), now);
        if frame.is_maybe_duplicate() {
            self.origins.record_again(frame.origin, stamp, now);
        }
        if !frame.id.is_empty() {
            self.ids.record(&frame.room, &frame.id, stamp, now);
        }
    }

    /// Adds a frame from the disk scan to the deduplication state, without replacing existing entries.
    pub(crate) fn recall(&mut self, frame: &Frame, now: Instant, now_ms: u64) {
        let stamp = Stamp { lineage: frame.lineage, n: frame.n };
        let age = Duration::from_millis(now_ms.saturating_sub(frame.time_ms));
        // Remembering every frame would take memory in proportion to the store. Other nodes do not resend an old frame
        // if the log lists its epoch.
        let is_listed = self.starts.of(frame.n).is_some_and(|term| term.lineage == frame.lineage);
        if (frame.is_maybe_duplicate() || age < AGAIN_WINDOW || !is_listed)
            && self.origins.stamped(frame.origin).is_none()
        {
            self.origins.record_again(frame.origin, stamp, now);
        }
        if age < ID_WINDOW && !frame.id.is_empty() && self.ids.answer(&frame.room, &frame.id, now).is_none() {
            self.ids.record(&frame.room, &frame.id, stamp, now);
        }
    }

    /// Prepares a replica's log for a takeover: the frames in its tail count as published.
    pub(crate) fn inherit(&mut self, now: Instant) {
        // This node does not know which clients received these frames from the previous owner.
        self.parted = self.n;
        let frames: Vec<Arc<Frame>> = self.tail.iter().map(|tailed| tailed.frame.clone()).collect();
        for frame in frames {
            self.remember(&frame, now);
            let room = self.room(&frame.room);
            room.stamped = room.stamped.max(frame.n);
        }
    }

    /// The frames that the previous owner may have committed and this one has not. They are not on this disk, and may
    /// be the last copies.
    pub(crate) fn inherited(&self) -> Vec<Arc<Frame>> {
        let tail = self.tail.iter().map(|tailed| tailed.frame.clone());
        tail.take_while(|frame| frame.n <= self.parted).collect()
    }

    /// All frames in memory, committed or not.
    pub(crate) fn into_frames(self) -> Vec<Arc<Frame>> {
        let shown = self.rooms.values().flat_map(|room| room.log.range(0, u64::MAX).cloned());
        shown.chain(self.tail.iter().map(|tailed| tailed.frame.clone())).collect()
    }

    /// Moves the uncommitted frames into the new epoch of `term`.
    pub(crate) fn restamp(&mut self, term: TermId, now: Instant) {
        // The previous owner may have delivered these frames, or may do so when it resumes from a pause.
        let parted = self.parted;
        let past = |n: u64| if n <= parted { FLAG_HISTORY_ONLY } else { 0 };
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

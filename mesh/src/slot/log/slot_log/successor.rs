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

use super::{PublishOutcome, SlotLog};
use crate::{
    slot::log::{
        Position,
        dedupe::{ID_WINDOW, RESENT_WINDOW},
    },
    wire::{
        message::{FLAG_HISTORY_ONLY, Frame},
        term::TermId,
    },
};

/// The most entries in `SlotLog::first_sent_to`. A frame whose entry was evicted counts as possibly delivered in the
/// other epoch.
const FIRST_SENT_TO_MAX: usize = 4_096;

impl SlotLog {
    /// Whether this publish was first sent to the owner of another epoch, with an unknown result.
    pub(super) fn was_sent_elsewhere(&self, frame: &Frame) -> bool {
        frame.is_maybe_duplicate() && ![0, self.term.lineage].contains(&frame.lineage)
    }

    /// Records the other epoch to which a newly appended frame was sent first.
    pub(super) fn note_first_sent_to(&mut self, elsewhere: Option<u64>, outcome: &PublishOutcome) {
        if let (Some(epoch), PublishOutcome::Committed(_, position) | PublishOutcome::Appended(position)) =
            (elsewhere, outcome)
        {
            self.first_sent_to.insert(position.n, epoch);
            if self.first_sent_to.len() > FIRST_SENT_TO_MAX {
                self.first_sent_to.pop_first();
            }
        }
    }

    /// The offsets of the frames whose publish was first sent to `epoch`, and which its clients have received only if
    /// its owner has them. A merge may send these frames to that owner for live delivery.
    pub(crate) fn undelivered_in(&self, epoch: u64) -> HashSet<u64> {
        let candidates = self.first_sent_to.iter().filter(|(n, sent_to)| **n > self.exposed_upto && **sent_to == epoch);
        candidates.map(|(n, _)| *n).collect()
    }

    /// Adds a replicated or inherited frame to the deduplication state.
    pub(crate) fn record_publish(&mut self, frame: &Frame, now: Instant) {
        if frame.is_copy() {
            // A resend must get the position that the first attempt got.
            return;
        }
        let position = Position { lineage: frame.lineage, n: frame.n };
        self.origins.record(frame.origin, Ok(position), now);
        if frame.is_maybe_duplicate() {
            self.origins.record_resent(frame.origin, position, now);
        }
        if !frame.id.is_empty() {
            self.ids.record(&frame.room, &frame.id, position, now);
        }
    }

    /// Adds a frame from the disk scan to the deduplication state, without replacing existing entries.
    pub(crate) fn record_stored_publish(&mut self, frame: &Frame, now: Instant, now_ms: u64) {
        let position = Position { lineage: frame.lineage, n: frame.n };
        let age = Duration::from_millis(now_ms.saturating_sub(frame.time_ms));
        // Remembering every frame would take memory in proportion to the store. Other nodes do not resend an old frame
        // if the log lists its epoch.
        let is_listed = self.starts.term_at(frame.n).is_some_and(|term| term.lineage == frame.lineage);
        if (frame.is_maybe_duplicate() || age < RESENT_WINDOW || !is_listed)
            && self.origins.position_of(frame.origin).is_none()
        {
            self.origins.record_resent(frame.origin, position, now);
        }
        if age < ID_WINDOW && !frame.id.is_empty() && self.ids.position_of(&frame.room, &frame.id, now).is_none() {
            self.ids.record(&frame.room, &frame.id, position, now);
        }
    }

    /// Prepares a replica's log for a takeover: the frames in its tail count as published.
    pub(crate) fn inherit(&mut self, now: Instant) {
        // This node does not know which clients received these frames from the previous owner.
        self.exposed_upto = self.last_offset;
        let frames: Vec<Arc<Frame>> = self.tail.iter().map(|entry| entry.frame.clone()).collect();
        for frame in frames {
            self.record_publish(&frame, now);
            let room = self.room(&frame.room);
            room.last_assigned = room.last_assigned.max(frame.n);
        }
    }

    /// The frames that the previous owner may have committed and this owner has not. They are not on this node's disk,
    /// and may be the last copies.
    pub(crate) fn inherited(&self) -> Vec<Arc<Frame>> {
        let tail = self.tail.iter().map(|entry| entry.frame.clone());
        tail.take_while(|frame| frame.n <= self.exposed_upto).collect()
    }

    /// All frames in memory, committed or not.
    pub(crate) fn into_frames(self) -> Vec<Arc<Frame>> {
        let committed = self.rooms.values().flat_map(|room| room.log.range(0, u64::MAX).cloned());
        committed.chain(self.tail.iter().map(|entry| entry.frame.clone())).collect()
    }

    /// Moves the uncommitted frames into the new epoch of `term`.
    pub(crate) fn move_tail_to_epoch(&mut self, term: TermId, now: Instant) {
        // The previous owner may have delivered these frames, or may do so when it resumes from a pause.
        let exposed_upto = self.exposed_upto;
        let past = |n: u64| if n <= exposed_upto { FLAG_HISTORY_ONLY } else { 0 };
        let mut frames = Vec::with_capacity(self.tail.len());
        for entry in &mut self.tail {
            let flags = entry.frame.flags | past(entry.frame.n);
            let frame = Frame { lineage: term.lineage, term: term.number, flags, ..(*entry.frame).clone() };
            (entry.frame, entry.encoded, entry.encoded_in) = (Arc::new(frame), Bytes::new(), TermId::default());
            frames.push(entry.frame.clone());
        }
        self.mark_exposed();
        self.begin(term);
        if let Some(first) = frames.first() {
            self.starts.begin_again(first.n, term);
        }
        for frame in frames {
            self.record_publish(&frame, now);
        }
    }
}

//! An in-memory cache of one room's newest frames, which serves most joins with history.
//!
//! Invariants:
//! - Frames are in rising offset order, and each `prev` is at or below the preceding offset, so none is missing between
//!   the first and the last.
//! - `Limits` bounds the count, bytes and age of the frames. The oldest are evicted first.

use std::{collections::VecDeque, sync::Arc};

use super::{
    history::{Found, Range},
    limits::Limits,
};
use crate::wire::message::Frame;

/// What a cached frame takes besides its payload: its fields, and about this much for its names.
const FRAME_BYTES: usize = size_of::<Frame>() + 128;

/// A room's recent frames, oldest first.
#[derive(Debug, Default)]
pub(crate) struct RoomLog {
    frames: VecDeque<Arc<Frame>>,
    bytes: usize,
}

impl RoomLog {
    /// An empty log.
    pub(crate) const fn new() -> RoomLog {
        RoomLog { frames: VecDeque::new(), bytes: 0 }
    }

    /// Appends `frame`, which must follow the last one, and evicts the oldest frames beyond the limits.
    pub(crate) fn push(&mut self, frame: Arc<Frame>, limits: &Limits) {
        if frame.is_copy() || frame.is_deletion() || frame.is_restored() || frame.room.holds_edits() {
            // Only the owner's store knows which frames remain.
            return self.clear();
        }
        if limits.is_store_only(&frame.room) {
            return;
        }
        self.bytes += frame.payload.len();
        self.frames.push_back(frame);
        self.trim(limits);
    }

    /// Replaces the frame with the same offset, if the log holds it.
    pub(crate) fn replace(&mut self, frame: Arc<Frame>, limits: &Limits) {
        if let Some(cached) = self.frames.iter_mut().find(|cached| cached.n == frame.n) {
            self.bytes = self.bytes - cached.payload.len() + frame.payload.len();
            *cached = frame;
            self.trim(limits);
        }
    }

    fn trim(&mut self, limits: &Limits) {
        while self.frames.len() > limits.log_items || self.bytes > limits.log_bytes {
            self.drop_oldest();
        }
    }

    /// An estimate of the memory that the frames take.
    pub(crate) fn memory(&self) -> usize {
        self.bytes + self.frames.len() * FRAME_BYTES
    }

    /// Evicts the older half of the frames, rounded up.
    pub(crate) fn halve(&mut self) {
        (0..self.frames.len().div_ceil(2)).for_each(|_| self.drop_oldest());
        self.frames.shrink_to_fit();
    }

    /// The offset of the newest frame.
    pub(crate) fn last(&self) -> Option<u64> {
        self.frames.back().map(|frame| frame.n)
    }

    /// Evicts the frames published before `oldest_ms`.
    pub(crate) fn expire(&mut self, oldest_ms: u64) {
        while self.frames.front().is_some_and(|frame| frame.time_ms < oldest_ms) {
            self.drop_oldest();
        }
        if self.frames.is_empty() {
            self.clear();
        }
    }

    /// Removes all frames, as after a gap or a change of epoch.
    pub(crate) fn clear(&mut self) {
        *self = RoomLog::default();
    }

    /// Whether the log holds every frame of the room after offset `after`, provided that it holds the newest.
    pub(crate) fn covers(&self, after: u64) -> bool {
        self.frames.front().is_some_and(|first| first.prev <= after)
    }

    /// The offset just before the newest `size` frames, or 0 if the log holds fewer.
    pub(crate) fn floor(&self, size: u32) -> u64 {
        let at = self.frames.len().checked_sub(size as usize);
        at.and_then(|at| self.frames.get(at)).map_or(0, |frame| frame.n - 1)
    }

    /// The frames with `after < n ≤ upto`, oldest first.
    pub(crate) fn range(&self, after: u64, upto: u64) -> impl ExactSizeIterator<Item = &Arc<Frame>> {
        let from = self.frames.partition_point(|frame| frame.n <= after);
        let to = self.frames.partition_point(|frame| frame.n <= upto).max(from);
        self.frames.range(from..to)
    }

    fn drop_oldest(&mut self) {
        if let Some(frame) = self.frames.pop_front() {
            self.bytes -= frame.payload.len();
        }
    }
}

/// Reads a range from memory. Returns `None` unless the log provably holds the whole range or all the requested frames.
pub(crate) fn from_memory(log: &RoomLog, range: Range) -> Option<Found> {
    if range.is_empty() {
        return Some(Found::default());
    }
    let after = range.after.max(log.floor(range.size));
    let (is_covered, count) = (log.covers(after), range.count as usize);
    let have = log.range(after, range.upto);
    let extra = have.len().saturating_sub(count);
    if !is_covered && (!range.newest || have.len() < count) {
        return None;
    }
    let skip = if range.newest { extra } else { 0 };
    let found = Found { frames: have.skip(skip).take(count).cloned().collect(), more: extra > 0 || !is_covered };
    // A read of the store continues past removed messages.
    (!found.more || found.messages() == found.frames.len()).then_some(found)
}

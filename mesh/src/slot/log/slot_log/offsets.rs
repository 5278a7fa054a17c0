//! Uses offsets for other purposes than a publish: for the copies of a sort, and for the jump after a restart.
//!
//! Invariant: no position is given to two messages, even if a data directory is copied back.

use std::sync::Arc;

use bytes::Bytes;

use super::SlotLog;
use crate::wire::{message::Frame, term::TermId};

/// The time at which the clock's offset is 0: the start of 2026, in Unix milliseconds.
const CLOCK_START_MS: u64 = 1_767_225_600_000;
/// How fast the clock's offset rises. It must outrun a slot's average rate of publishes.
const OFFSETS_PER_MS: u64 = 256;
/// Keeps offsets exact in JavaScript, however wrong the clock is.
const CLOCK_OFFSET_MAX: u64 = 1 << 52;

impl SlotLog {
    /// Appends a copy that has the next offset to the tail.
    pub(crate) fn append_copy(&mut self, copy: Frame) {
        self.last_offset = copy.n;
        self.rewrites.note(&copy);
        self.room(&copy.room).last_assigned = copy.n;
        let copy = Frame { lineage: self.term.lineage, term: self.term.number, ..copy };
        self.push(Arc::new(copy), Bytes::new(), TermId::default());
    }

    /// Continues a saved log at an offset derived from the clock. An earlier process may have continued the same saved
    /// state, and used the offsets that follow it. A log with uncommitted frames cannot jump.
    pub(crate) fn skip_to_clock(&mut self, now_ms: u64) {
        let to = now_ms.saturating_sub(CLOCK_START_MS).saturating_mul(OFFSETS_PER_MS).min(CLOCK_OFFSET_MAX);
        if self.tail.is_empty() && to > self.last_offset {
            self.starts.skip(self.last_offset + 1..to);
            self.saved_head = Some(self.committed);
            (self.last_offset, self.committed) = (to, to);
        }
    }

    /// Makes a jump visible, because the next owner reports it to readers.
    pub(crate) fn reveal_jump(&mut self) {
        self.saved_head = None;
    }

    /// The offset from which readers continue. A jump is not visible before the next commit.
    pub(crate) fn head(&self) -> u64 {
        self.saved_head.unwrap_or(self.committed)
    }
}

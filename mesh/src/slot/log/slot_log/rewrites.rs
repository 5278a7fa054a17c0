//! Admits the frames that change old history: edits, and messages from a backup.
//!
//! Invariants:
//! - An edit gets an offset only if its message has not changed, moved or been deleted since it was read.
//! - Of a batch from a backup, only a prefix gets offsets, so a retry keeps the order.

use std::{collections::VecDeque, sync::Arc};

use super::SlotLog;
use crate::{
    slot::log::Limits,
    wire::message::{Frame, Origin, Refusal},
};

/// The refusal of a frame that can be tried again almost at once.
pub(crate) const RETRY_SOON: Refusal = Refusal::Overloaded { retry_ms: 20 };
/// The most edits that an owner remembers individually.
const EDITS_MAX: usize = 64;

/// The recent changes to a slot's old messages.
#[derive(Debug, Default)]
pub(super) struct Rewrites {
    /// Any message may have changed up to this offset.
    unknown_upto: u64,
    /// The later edits: the offset of each record, and that of its message.
    edits: VecDeque<(u64, u64)>,
    has_committed_edit: bool,
}

impl Rewrites {
    pub(super) fn assume_changes_upto(&mut self, n: u64) {
        self.unknown_upto = self.unknown_upto.max(n);
    }

    /// Records a frame that has got its offset.
    pub(super) fn note(&mut self, frame: &Frame) {
        if let Some(target) = frame.edit_target() {
            self.edits.push_back((frame.n, target.n));
            if self.edits.len() > EDITS_MAX
                && let Some((oldest, _)) = self.edits.pop_front()
            {
                self.assume_changes_upto(oldest);
            }
        } else if frame.is_deletion() || frame.may_be_misplaced() {
            self.assume_changes_upto(frame.n);
        }
    }
}

impl SlotLog {
    /// Whether a publish would break an invariant of this module. For a frame from a backup, `n` is its index in its
    /// batch.
    pub(super) fn conflicts(&self, frame: &Frame) -> bool {
        if let Some(target) = frame.edit_target() {
            return target.epoch != self.term.lineage
                || target.read_at < self.rewrites.unknown_upto
                || self.rewrites.edits.iter().any(|(record, n)| *n == target.n && *record > target.read_at);
        }
        let previous = Origin { oseq: frame.origin.oseq.wrapping_sub(1), ..frame.origin };
        frame.n > 0 && frame.is_restored() && self.origins.position_of(previous).is_none()
    }

    /// Applies a committed record to the cached messages.
    pub(super) fn apply_edit(&mut self, record: &Frame, limits: &Limits) {
        self.rewrites.has_committed_edit = true;
        if let Some(message) = record.edited_message()
            && let Some(room) = self.rooms.get_mut(&message.room)
        {
            room.log.replace(Arc::new(message), limits);
        }
    }

    /// Whether messages that another node sent earlier may be outdated.
    pub(crate) fn has_committed_edit(&self) -> bool {
        self.rewrites.has_committed_edit
    }
}

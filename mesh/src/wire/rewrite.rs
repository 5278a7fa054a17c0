//! The frames that change a room's stored history: merged frames, copies and deletions.
//!
//! They are ordinary room frames with flags, so every version replicates, stores and exports them.
//!
//! Invariant: a frame removes others only in the log in which it got its offset. A merge, by any version, sets
//! `FLAG_MAYBE_DUPLICATE`, which disables the removal.

use std::ops::RangeInclusive;

use super::message::{FLAG_HISTORY_ONLY, FLAG_MAYBE_DUPLICATE, Frame};

/// The frame repeats an earlier one of the same log, to put the room in order.
const FLAG_COPY: u16 = 8;
/// The frame is no message. It records that the room's history was deleted.
pub(crate) const FLAG_DELETION: u16 = 16;
/// The last entry of `except` is `first-last`: the offsets of the room's frames that this one removes.
const FLAG_REMOVES: u16 = 32;
/// The flags from this bit on hold the frame's branch.
const BRANCH_SHIFT: u32 = 7;
/// The highest branch number.
pub(crate) const BRANCH_MAX: u16 = u16::MAX >> BRANCH_SHIFT;
/// A deletion that is dated further ahead than this came from a wrong clock.
const CLOCK_SKEW_MS: u64 = 60_000;

impl Frame {
    /// The offsets of the room's earlier frames that a store must remove when it appends this frame.
    pub fn removes(&self) -> Option<RangeInclusive<u64>> {
        if self.flags & (FLAG_REMOVES | FLAG_MAYBE_DUPLICATE) != FLAG_REMOVES {
            return None;
        }
        let (first, last) = self.except.last()?.split_once('-')?;
        Some(first.parse().ok()?..=last.parse().ok().filter(|last| *last < self.n)?)
    }

    /// Whether the frame records a deletion of the room's history. Clients never receive such a frame.
    pub fn is_deletion(&self) -> bool {
        self.flags & FLAG_DELETION != 0
    }

    /// Whether the frame repeats an earlier one at a new offset.
    pub(crate) fn is_copy(&self) -> bool {
        self.flags & FLAG_COPY != 0
    }

    /// The number that the frames of one merge share; 0 for a frame that was not merged.
    pub(crate) fn branch(&self) -> u16 {
        self.flags >> BRANCH_SHIFT
    }

    /// Whether the frame can make its room's history unordered, or repeat a message in it.
    pub(crate) fn may_be_misplaced(&self) -> bool {
        self.is_copy() || self.branch() != 0
    }

    /// Puts the frame in `branch`, and clears what applied only to its previous position.
    pub(crate) fn move_to_branch(&mut self, branch: u16) {
        if self.flags & FLAG_REMOVES != 0 {
            self.except.pop();
        }
        self.detach_revision();
        self.flags &= !(FLAG_COPY | FLAG_REMOVES | BRANCH_MAX << BRANCH_SHIFT);
        self.flags |= branch << BRANCH_SHIFT;
    }

    /// A copy of the frame, which still needs its new position.
    pub(crate) fn to_copy(&self) -> Frame {
        let mut copy = self.clone();
        copy.move_to_branch(0);
        copy.flags |= FLAG_COPY | FLAG_HISTORY_ONLY;
        copy
    }

    /// Makes the frame remove the room's frames at `offsets`.
    pub(crate) fn set_removes(&mut self, offsets: &RangeInclusive<u64>) {
        self.flags = self.flags & !FLAG_MAYBE_DUPLICATE | FLAG_REMOVES;
        self.except.truncate(usize::from(u8::MAX - 1));
        self.except.push(format!("{}-{}", offsets.start(), offsets.end()).into());
    }
}

/// Whether a deletion at `deleted_ms` covers a message that another branch accepted at `published_ms`.
pub(crate) fn deletion_covers(deleted_ms: u64, published_ms: u64, now_ms: u64) -> bool {
    published_ms <= deleted_ms && deleted_ms <= now_ms.saturating_add(CLOCK_SKEW_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_of_a_removal_is_stable_and_a_merge_disables_it() {
        // Flags: branch 3, removes, deletion, copy, history only. One `except` entry, and offset 9.
        let header = [&b"\x20\x01\x01\xbc\0\0\0\0\0\x01\0\0"[..], &[0; 19], &[9], &[0; 32]].concat();
        let mut frame = Frame::decode([&header[..], b"\0\x03/\0a\0\x032-8"].concat().into()).unwrap();
        assert_eq!((frame.removes(), frame.branch()), (Some(2..=8), 3));
        assert!(frame.is_copy() && frame.is_deletion());
        frame.flags |= FLAG_MAYBE_DUPLICATE;
        assert_eq!(frame.removes(), None);
    }
}

//! How history reports a message that a store has lost and no node could supply.
//!
//! A frame's `prev` (the offset of its room's previous frame) cannot prove such a loss, because it may be only an upper
//! bound. Instead, a frame next to the hole carries a flag, which travels with it to other nodes, other disks and
//! exports.

use std::sync::Arc;

use super::history::{Found, Range};
use crate::wire::message::Frame;

const FLAG_NEXT_TO_LOSS: u16 = 64;

impl Frame {
    /// Records that a message next to this one in its room is lost.
    pub fn note_loss(&mut self) {
        self.flags |= FLAG_NEXT_TO_LOSS;
    }

    /// Whether a message next to this one in its room is lost.
    pub fn is_next_to_loss(&self) -> bool {
        self.flags & FLAG_NEXT_TO_LOSS != 0
    }
}

impl Found {
    /// Records that the store skipped a damaged message in this read. `newest` is that of `Output::Read`.
    pub fn note_loss(&mut self, newest: bool) {
        match self.frames.last_mut() {
            Some(frame) => Arc::make_mut(frame).note_loss(),
            // No other backward read is empty and has more. A forward read finds that it does not reach the room's end.
            None => self.more |= newest,
        }
    }

    /// Whether messages are lost next to these frames, or in their place. Removes the notice from an empty result.
    pub(super) fn take_loss(&mut self, range: &Range) -> bool {
        if self.frames.is_empty() && range.newest && range.count > 0 {
            return std::mem::take(&mut self.more);
        }
        self.frames.iter().any(|frame| frame.is_next_to_loss())
    }
}

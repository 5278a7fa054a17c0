//! Continues a read of the store past removed messages, so that a page has as many messages as were requested.

use crate::slot::log::{Found, Range};

/// The fewest frames that a further read requests, so that a run of removed messages takes few reads.
const FRAMES_MIN: u32 = 256;
/// The most bytes in a page of several reads, unless its first message is larger.
const BYTES_MAX: usize = 2 * 1024 * 1024;

/// The frames that the earlier reads of a page have returned.
#[derive(Debug, Default)]
pub(crate) struct TopUp(Found);

impl TopUp {
    /// The part of `range` to read next.
    pub(super) fn rest(&self, range: Range) -> Range {
        let Some((first, last)) = self.0.frames.first().zip(self.0.frames.last()) else { return range };
        let range = Range { count: range.count.max(FRAMES_MIN), ..range };
        if range.newest { Range { upto: first.n - 1, ..range } } else { Range { after: last.n, ..range } }
    }

    /// Adds the result of a read. Returns the page, or `None` if it needs another read.
    pub(super) fn add(&mut self, mut found: Found, range: Range) -> Option<Found> {
        let was_displaced = found.more && found.messages() < found.frames.len();
        if !was_displaced && self.0.frames.is_empty() {
            return Some(found);
        }
        let at = if range.newest { found.frames.len() } else { 0 };
        found.frames.splice(at..at, self.0.frames.drain(..));
        let (mut count, mut bytes) = (0, 0);
        found.keep_while(range.newest, |frame| {
            (count, bytes) = (count + 1, bytes + frame.size());
            count <= range.count && (count == 1 || bytes <= BYTES_MAX)
        });
        if was_displaced && count < range.count && bytes <= BYTES_MAX {
            self.0 = found;
            return None;
        }
        Some(found)
    }
}

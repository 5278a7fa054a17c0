//! The encoded frames of a room that some member still needs.
//!
//! New frames are in one buffer, so that a delivery is one write. Those that only lagging clients need move into chunks,
//! which are freed one by one. A long backlog therefore costs its own size, and is never copied as a whole.
//!
//! Invariants: a position counts all bytes ever appended; every chunk holds whole frames.

use std::ops::Range;

use thin_vec::ThinVec;

/// The capacity that an empty log retains.
const BYTES_KEPT: usize = 16 * 1024;
/// So many bytes that only lagging clients need become a chunk.
const CHUNK_BYTES: usize = 256 * 1024;

#[derive(Debug)]
struct Chunk {
    start: u64,
    bytes: Box<[u8]>,
    /// A backlog has needed the chunk since the last sweep.
    is_marked: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Log {
    /// The position of the first byte of `recent`.
    start: u64,
    recent: Vec<u8>,
    /// Oldest first. There can be gaps between them.
    chunks: ThinVec<Chunk>,
}

impl Log {
    /// The position after the last byte.
    pub(crate) fn end(&self) -> u64 {
        self.start + self.recent.len() as u64
    }

    pub(super) fn is_empty(&self) -> bool {
        self.recent.is_empty() && self.chunks.is_empty()
    }

    pub(super) fn append(&mut self, frames: &[u8]) {
        self.recent.extend_from_slice(frames);
    }

    /// The bytes in this range, or `None` if they were already set aside or discarded.
    pub(crate) fn get(&self, range: Range<u64>) -> Option<&[u8]> {
        let at = |position: u64| usize::try_from(position.checked_sub(self.start)?).ok();
        self.recent.get(at(range.start)?..at(range.end)?)
    }

    /// The first contiguous part of this range, or `None` if it was discarded.
    pub(super) fn front(&self, range: Range<u64>) -> Option<&[u8]> {
        let Some(chunk) = self.chunks.get(self.chunks_before(range.start)) else { return self.get(range) };
        let at = |position: u64| usize::try_from(position.checked_sub(chunk.start)?).ok();
        chunk.bytes.get(at(range.start)?..at(range.end)?.min(chunk.bytes.len()))
    }

    /// Discards the bytes before `position`, which must not precede one that was passed to `set_aside_before`.
    pub(super) fn discard_before(&mut self, position: u64) {
        if !self.chunks.is_empty() {
            self.chunks = ThinVec::new();
        }
        self.advance(self.recent_before(position));
    }

    /// Keeps the bytes before `position` for lagging clients only. Beyond `bytes_max` of those, the oldest are discarded.
    pub(super) fn set_aside_before(&mut self, position: u64, bytes_max: usize) {
        let length = self.recent_before(position);
        if length < CHUNK_BYTES.min(bytes_max) {
            return;
        }
        self.chunks.push(Chunk { start: self.start, bytes: self.recent[..length].into(), is_marked: false });
        self.advance(length);
        let mut newer: usize = self.chunks.iter().map(|chunk| chunk.bytes.len()).sum();
        self.chunks.retain(|chunk| {
            newer -= chunk.bytes.len();
            newer < bytes_max
        });
    }

    /// Makes the next sweep keep this range.
    pub(super) fn mark(&mut self, range: Range<u64>) {
        let first = self.chunks_before(range.start);
        for chunk in self.chunks[first..].iter_mut().take_while(|chunk| chunk.start < range.end) {
            chunk.is_marked = true;
        }
    }

    /// Frees the chunks that were not marked since the last sweep.
    pub(super) fn sweep(&mut self) {
        self.chunks.retain_mut(|chunk| std::mem::take(&mut chunk.is_marked));
    }

    fn chunks_before(&self, position: u64) -> usize {
        self.chunks.partition_point(|chunk| chunk.start + chunk.bytes.len() as u64 <= position)
    }

    fn recent_before(&self, position: u64) -> usize {
        usize::try_from(position.saturating_sub(self.start)).unwrap_or(usize::MAX).min(self.recent.len())
    }

    fn advance(&mut self, length: usize) {
        self.recent.drain(..length);
        self.start += length as u64;
        if self.recent.is_empty() {
            self.recent.shrink_to(BYTES_KEPT);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_keeps_exactly_the_chunks_that_a_backlog_needs() {
        let (mut log, size) = (Log::default(), CHUNK_BYTES as u64);
        for number in 0..5 {
            log.append(&vec![number; CHUNK_BYTES]);
            log.set_aside_before(log.end(), usize::MAX);
        }
        log.append(&[5]);
        log.mark(size..2 * size);
        log.mark(4 * size - 1..log.end());
        log.sweep();
        let first_bytes = [0, 1, 2, 3, 4, 5].map(|number| log.front(number * size..log.end()).map(|bytes| bytes[0]));
        assert_eq!(first_bytes, [None, Some(1), None, Some(3), Some(4), Some(5)]);
        assert_eq!(log.front(4 * size - 1..log.end()), Some(&[3][..]));
    }
}

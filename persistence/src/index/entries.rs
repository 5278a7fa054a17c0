//! The live records of one slot, sorted by offset and compressed to about a dozen bytes each.
//!
//! Invariants:
//! - Entries are sorted by `(n, room)`, and each such key occurs once.
//! - A chunk holds 1 to [`CHUNK_ENTRIES`] entries, each coded as its difference from the one before.

use std::ops::Range;

use crate::codec::{Input, put_delta, put_varint};

const CHUNK_ENTRIES: usize = 64;

/// Where a record is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct RecordLocation {
    pub(crate) segment: u64,
    /// The record's index within the segment.
    pub(crate) ordinal: u32,
    /// The record's byte offset in the bodies file.
    pub(crate) offset: u64,
}

/// One live record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) n: u64,
    /// The room's number within the slot.
    pub(crate) room: u32,
    pub(crate) time_ms: u64,
    /// Length of the body.
    pub(crate) len: u32,
    pub(crate) place: RecordLocation,
}

/// The order in which retention removes records: by time, then by offset.
pub(crate) type Age = (u64, u64);

impl Entry {
    pub(crate) fn age(&self) -> Age {
        (self.time_ms, self.n)
    }

    fn key(&self) -> (u64, u32) {
        (self.n, self.room)
    }
}

#[derive(Debug)]
struct Chunk {
    bytes: Vec<u8>,
    count: usize,
    last_key: (u64, u32),
    oldest: Age,
    /// A filter with one bit per room number modulo 64, which lets a read of a quiet room skip the chunks of a busy
    /// one.
    rooms: u64,
}

impl Chunk {
    fn of(entries: &[Entry]) -> Chunk {
        let mut chunk = Chunk { bytes: Vec::new(), count: 0, last_key: (0, 0), oldest: (u64::MAX, u64::MAX), rooms: 0 };
        let mut previous = &Entry::default();
        for entry in entries {
            chunk.push(previous, entry);
            previous = entry;
        }
        chunk.bytes.shrink_to_fit();
        chunk
    }

    fn push(&mut self, previous: &Entry, entry: &Entry) {
        let out = &mut self.bytes;
        put_varint(out, entry.n - previous.n);
        put_varint(out, entry.room.into());
        put_delta(out, previous.time_ms, entry.time_ms);
        put_delta(out, previous.len.into(), entry.len.into());
        put_delta(out, previous.place.segment, entry.place.segment);
        put_delta(out, previous.place.ordinal.into(), entry.place.ordinal.into());
        put_delta(out, previous.place.offset, entry.place.offset);
        self.count += 1;
        self.last_key = entry.key();
        self.oldest = self.oldest.min(entry.age());
        self.rooms |= room_bit(entry.room);
        if self.count == CHUNK_ENTRIES {
            // A copy returns the whole growth buffer to the allocator; shrinking in place would leave a fragment.
            self.bytes = self.bytes.as_slice().to_vec();
        }
    }

    fn iter(&self) -> impl Iterator<Item = Entry> {
        let (mut input, mut last) = (Input::new(&self.bytes), Entry::default());
        std::iter::from_fn(move || {
            last = Entry {
                n: last.n + input.varint::<u64>()?,
                room: input.varint()?,
                time_ms: input.delta(last.time_ms)?,
                len: input.delta(last.len)?,
                place: RecordLocation {
                    segment: input.delta(last.place.segment)?,
                    ordinal: input.delta(last.place.ordinal)?,
                    offset: input.delta(last.place.offset)?,
                },
            };
            Some(last)
        })
    }

    fn may_hold(&self, room: Option<u32>) -> bool {
        room.is_none_or(|room| self.rooms & room_bit(room) != 0)
    }
}

fn room_bit(room: u32) -> u64 {
    1 << (room % 64)
}

/// The sorted entries of a slot.
#[derive(Debug, Default)]
pub(crate) struct Entries {
    chunks: Vec<Chunk>,
    /// The last entry, from which the next one is coded.
    last: Option<Entry>,
}

impl Entries {
    pub(crate) fn last(&self) -> Option<&Entry> {
        self.last.as_ref()
    }

    /// Appends `entry` if it sorts after all others, which is the usual case. Otherwise it needs [`Entries::merge`].
    pub(crate) fn try_push(&mut self, entry: Entry) -> bool {
        match (self.chunks.last_mut(), &self.last) {
            (_, Some(last)) if entry.key() <= last.key() => return false,
            (Some(chunk), Some(last)) if chunk.count < CHUNK_ENTRIES => chunk.push(last, &entry),
            // Most slots have one chunk, and `push` would reserve space for four.
            (None, _) => self.chunks = vec![Chunk::of(&[entry])],
            _ => self.chunks.push(Chunk::of(&[entry])),
        }
        self.last = Some(entry);
        true
    }

    /// Inserts entries in any order. Of two with one key the later one stays, and the other is added to `replaced`.
    pub(crate) fn merge(&mut self, mut new: Vec<Entry>, replaced: &mut Vec<Entry>) {
        new.sort_by_key(Entry::key);
        let mut rest = &new[..];
        while let Some(first) = rest.first() {
            let at = self.chunks.partition_point(|chunk| chunk.last_key < first.key());
            let chunk = self.chunks.get(at);
            let count = chunk.map_or(rest.len(), |chunk| rest.partition_point(|entry| entry.key() <= chunk.last_key));
            let mut all: Vec<Entry> = chunk.into_iter().flat_map(Chunk::iter).collect();
            all.extend_from_slice(&rest[..count]);
            all.sort_by_key(Entry::key);
            all.dedup_by(|later, earlier| {
                let same = later.key() == earlier.key();
                if same {
                    replaced.push(std::mem::replace(earlier, *later));
                }
                same
            });
            self.replace(at..at + usize::from(chunk.is_some()), &all);
            rest = &rest[count..];
        }
    }

    /// Removes and returns the entries of the first `chunks` chunks that match `should_remove`.
    pub(crate) fn remove(&mut self, chunks: usize, should_remove: impl Fn(&Entry) -> bool) -> Vec<Entry> {
        let (removed, kept): (Vec<Entry>, Vec<Entry>) = self.leading(chunks).partition(should_remove);
        if !removed.is_empty() {
            self.replace(0..chunks.min(self.chunks.len()), &kept);
        }
        removed
    }

    /// Entries with offsets from `n` on, ascending; only those of `room` if it is given.
    pub(crate) fn ascending(&self, n: u64, room: Option<u32>) -> impl Iterator<Item = Entry> {
        let chunks = &self.chunks[self.chunks.partition_point(|chunk| chunk.last_key.0 < n)..];
        let entries = chunks.iter().filter(move |chunk| chunk.may_hold(room)).flat_map(Chunk::iter);
        entries.filter(move |entry| entry.n >= n && room.is_none_or(|room| entry.room == room))
    }

    /// Entries of `room` with offsets up to `n`, descending.
    pub(crate) fn descending(&self, n: u64, room: u32) -> impl Iterator<Item = Entry> {
        let end = self.chunks.partition_point(|chunk| chunk.last_key.0 <= n) + 1;
        let chunks = self.chunks.iter().take(end).rev().filter(move |chunk| chunk.may_hold(Some(room)));
        chunks.flat_map(move |chunk| {
            let entries: Vec<Entry> = chunk.iter().filter(|entry| entry.n <= n && entry.room == room).collect();
            entries.into_iter().rev()
        })
    }

    /// Whether `room` has an entry from before `time_ms`.
    pub(crate) fn has_before(&self, room: u32, time_ms: u64) -> bool {
        let chunks = self.chunks.iter().filter(|chunk| chunk.oldest.0 < time_ms && chunk.may_hold(Some(room)));
        chunks.flat_map(Chunk::iter).any(|entry| entry.room == room && entry.time_ms < time_ms)
    }

    /// The age of the oldest entry of each chunk.
    pub(crate) fn chunk_ages(&self) -> impl DoubleEndedIterator<Item = Age> + ExactSizeIterator {
        self.chunks.iter().map(|chunk| chunk.oldest)
    }

    pub(crate) fn chunk(&self, at: usize) -> impl Iterator<Item = Entry> {
        self.chunks.get(at).into_iter().flat_map(Chunk::iter)
    }

    /// The entries of the first `chunks` chunks.
    pub(crate) fn leading(&self, chunks: usize) -> impl Iterator<Item = Entry> {
        self.chunks.iter().take(chunks).flat_map(Chunk::iter)
    }

    /// Replaces some chunks by evenly filled ones that hold `entries`.
    fn replace(&mut self, range: Range<usize>, entries: &[Entry]) {
        let is_end = range.end == self.chunks.len();
        let per_chunk = entries.len().div_ceil(entries.len().div_ceil(CHUNK_ENTRIES).max(1)).max(1);
        self.chunks.splice(range, entries.chunks(per_chunk).map(Chunk::of));
        if is_end {
            self.last = entries.last().copied().or_else(|| self.chunks.last()?.iter().last());
        }
        if self.chunks.is_empty() {
            self.chunks = Vec::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn records_of_interleaved_slots_take_less_than_16_bytes_each() {
        let mut entries = Entries::default();
        for n in 0..6400_u32 {
            let (segment, ordinal) = (u64::from(n / 17), n % 17 * 4096);
            let place = RecordLocation { segment, ordinal, offset: u64::from(ordinal) * 204 };
            let time_ms = 1_790_000_000_000 + u64::from(n) * 4000;
            assert!(entries.try_push(Entry { n: n.into(), room: n % 49, time_ms, len: 200, place }));
        }
        let bytes: usize = entries.chunks.iter().map(|chunk| chunk.bytes.capacity() + size_of::<Chunk>()).sum();
        assert!(bytes < 6400 * 16, "{bytes}");
    }

    proptest! {
        #[test]
        fn entries_behave_like_a_sorted_map(
            batches in prop::collection::vec((prop::collection::vec((0..300_u64, 0..3_u32), 0..150), 0..400_u64), 1..8),
            (n, room) in (0..310_u64, 0..3_u32),
        ) {
            let (mut entries, mut model, mut time_ms) = (Entries::default(), BTreeMap::new(), 0);
            for (batch, divisor) in batches {
                let (mut late, mut replaced, mut expected) = (Vec::new(), Vec::new(), Vec::new());
                for (n, room) in batch {
                    time_ms += 1;
                    let entry = Entry { n, room: room * 32, time_ms, ..Entry::default() };
                    expected.extend(model.insert(entry.key(), entry));
                    if !entries.try_push(entry) {
                        late.push(entry);
                    }
                }
                entries.merge(late, &mut replaced);
                [&mut replaced, &mut expected].into_iter().for_each(|list| list.sort_by_key(Entry::age));
                prop_assert_eq!(replaced, expected);
                let should_remove = |entry: &Entry| entry.n.is_multiple_of(divisor % 9 + 1);
                entries.remove(usize::MAX, should_remove);
                model.retain(|_, entry| !should_remove(entry));
                prop_assert_eq!(entries.last(), model.values().last());
            }
            let (all, room) = (model.values().copied(), room * 32);
            prop_assert!(entries.ascending(n, None).eq(all.clone().filter(|entry| entry.n >= n)));
            let of_room = all.filter(|entry| entry.room == room);
            prop_assert!(entries.ascending(n, Some(room)).eq(of_room.clone().filter(|entry| entry.n >= n)));
            prop_assert!(entries.descending(n, room).eq(of_room.rev().filter(|entry| entry.n <= n)));
        }
    }
}

//! Records that wait to enter the index, so that they can be inserted slot by slot.
//!
//! In a segment the slots are interleaved. Inserting in that order misses the processor's cache several times per
//! record, which would dominate the time of an open.

use super::entries::RecordLocation;
use crate::{codec::to_usize, frame::Header};

/// The size at which staged records are inserted: about a hundred records for each of 4096 slots.
const FULL_BYTES: usize = 24 * 1024 * 1024;

/// A header without its room key, the record's location, and the start and end of the room key in `keys`.
type Record = (Header<'static>, RecordLocation, u32, u32);

/// Live records in the order of their segments.
#[derive(Debug, Default)]
pub(crate) struct Staged {
    records: Vec<Record>,
    keys: Vec<u8>,
}

impl Staged {
    pub(crate) fn is_full(&self) -> bool {
        self.records.len() * size_of::<Record>() + self.keys.len() >= FULL_BYTES
    }

    pub(super) fn push(&mut self, header: &Header<'_>, place: RecordLocation) {
        // The keys of one segment and of `FULL_BYTES` are far below 4 GiB.
        let position = |keys: &[u8]| u32::try_from(keys.len()).unwrap_or(u32::MAX);
        let start = position(&self.keys);
        self.keys.extend_from_slice(header.room);
        self.records.push((Header { room: &[], ..*header }, place, start, position(&self.keys)));
    }

    /// Passes the records of each slot to `insert`, and clears the buffer.
    pub(super) fn drain(
        &mut self,
        mut insert: impl FnMut(u16, &mut dyn Iterator<Item = (Header<'_>, RecordLocation)>),
    ) {
        let mut order: Vec<u64> = (0..).zip(&self.records).map(|(at, it)| u64::from(it.0.slot) << 32 | at).collect();
        order.sort_unstable();
        let (mut records, mut keys) = (Vec::new(), Vec::new());
        for group in order.chunk_by(|a, b| a >> 32 == b >> 32).flat_map(|slot| slot.chunks(4096)) {
            // These short loops let the processor wait for many cache misses at once.
            records.clear();
            records.extend(group.iter().map(|at| self.records[to_usize(at & u64::from(u32::MAX))]));
            keys.clear();
            records.iter().for_each(|it| keys.extend_from_slice(&self.keys[to_usize(it.2)..to_usize(it.3)]));
            let mut rest = &keys[..];
            let mut complete = records.iter().map(|(header, place, start, end)| {
                let room;
                (room, rest) = rest.split_at(to_usize(end - start));
                (Header { room, ..*header }, *place)
            });
            insert(records[0].0.slot, &mut complete);
        }
        self.records.clear();
        self.keys.clear();
    }
}

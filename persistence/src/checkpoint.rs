//! A checkpoint: the state of the store at one position of its log, and its form as rows of the catalog.
//!
//! Invariants:
//! - A checkpoint and the frames after it describe the whole store. Frames before it matter only for their live
//!   records, so a segment without live records can be deleted, whatever markers and forgets it holds.
//! - A row is at most about 800 bytes long. sled keeps up to 17 rows in a page, and moves large pages into blob files
//!   that it does not reliably delete.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{
    codec::{Input, put_bytes, put_delta, put_varint, to_usize},
    frame::FileId,
};

/// Keys and values of the catalog.
pub(crate) type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

const LOG_ROW: u8 = b'l';
const SEGMENT_ROW: u8 = b's';
/// Sorts after [`SEGMENT_ROW`], so that a segment is known when its bitmap is decoded.
const DEAD_ROW: u8 = b'x';
const SLOTS_ROW: u8 = b't';
const SLOTS_PER_ROW: u16 = 8;
const DEAD_BYTES_PER_ROW: usize = 512;
/// More rows than the bitmap of any segment has.
const DEAD_ROWS_MAX: usize = 1024;

/// One run of a process on a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Run {
    /// 0 in a store that was never opened.
    pub(crate) generation: u64,
    /// The run ended with a successful close.
    pub(crate) clean: bool,
}

/// A set of small numbers, as one bit each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BitSet(Vec<u8>);

impl BitSet {
    pub(crate) fn contains(&self, ordinal: u32) -> bool {
        self.0.get(to_usize(ordinal / 8)).is_some_and(|byte| byte & (1 << (ordinal % 8)) != 0)
    }

    /// Clears a bit, and returns whether it was set.
    pub(crate) fn remove(&mut self, ordinal: u32) -> bool {
        let was_set = self.contains(ordinal);
        if was_set {
            self.0[to_usize(ordinal / 8)] ^= 1 << (ordinal % 8);
        }
        was_set
    }

    pub(crate) fn insert(&mut self, ordinal: u32) {
        let at = to_usize(ordinal / 8);
        if self.0.len() <= at {
            self.0.resize(at + 1, 0);
        }
        self.0[at] |= 1 << (ordinal % 8);
    }
}

/// The checkpointed state of a segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SegmentState {
    pub(crate) log_len: u64,
    pub(crate) bodies_len: u64,
    /// The newest timestamp of any record in the segment.
    pub(crate) newest_ms: u64,
    /// The ordinals of the records that are deleted, superseded, expired, evicted or moved.
    pub(crate) dead: BitSet,
}

/// The checkpointed state of a slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SlotState {
    /// The highest offset that the slot ever held.
    pub(crate) head: u64,
    /// The highest offset that may have been removed by retention or lost with the disk.
    pub(crate) trimmed: u64,
    /// An arriving record is dropped if its offset is at most `floor_n` and its time is before `floor_ms`. Later
    /// records have already been evicted, so storing it would leave a gap.
    pub(crate) floor_n: u64,
    pub(crate) floor_ms: u64,
    pub(crate) marker: Option<Bytes>,
}

/// The state of the store before frame `next_frame`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    pub(crate) run: Run,
    pub(crate) next_frame: u64,
    /// Frames after the checkpoint are in this segment or a later one.
    pub(crate) tail: u64,
    pub(crate) segments: BTreeMap<u64, SegmentState>,
    pub(crate) slots: BTreeMap<u16, SlotState>,
}

impl Default for Checkpoint {
    fn default() -> Checkpoint {
        Checkpoint { run: Run::default(), next_frame: 1, tail: 1, segments: BTreeMap::new(), slots: BTreeMap::new() }
    }
}

impl Checkpoint {
    /// The length of a file; `None` if the checkpoint does not need it.
    pub(crate) fn file_len(&self, file: FileId) -> Option<u64> {
        let segment = self.segments.get(&file.segment())?;
        let len = match file {
            FileId::Log(_) => segment.log_len,
            FileId::Bodies(_) => segment.bodies_len,
        };
        Some(len).filter(|len| *len > 0)
    }

    /// The files that the checkpoint needs and that are missing from `found` or too short.
    pub(crate) fn short_files(&self, found: &BTreeMap<FileId, u64>) -> Vec<FileId> {
        let files = self.segments.keys().flat_map(|id| FileId::both(*id));
        files.filter(|file| found.get(file).copied() < self.file_len(*file)).collect()
    }

    pub(crate) fn to_rows(&self) -> Rows {
        let mut rows = Rows::new();
        let log = [self.run.generation, self.run.clean.into(), self.next_frame, self.tail];
        rows.insert(vec![LOG_ROW], varints(&log));
        for (id, segment) in &self.segments {
            let key = |kind: u8, suffix: &[u8]| [&[kind], &id.to_be_bytes()[..], suffix].concat();
            rows.insert(key(SEGMENT_ROW, &[]), varints(&[segment.log_len, segment.bodies_len, segment.newest_ms]));
            let pages = (0..=u16::MAX).zip(segment.dead.0.chunks(DEAD_BYTES_PER_ROW));
            for (page, bits) in pages.filter(|(_, bits)| bits.iter().any(|byte| *byte != 0)) {
                rows.insert(key(DEAD_ROW, &page.to_be_bytes()), bits.to_vec());
            }
        }
        for (slot, state) in &self.slots {
            let [high, low] = (slot / SLOTS_PER_ROW).to_be_bytes();
            let row = rows.entry(vec![SLOTS_ROW, high, low]).or_default();
            put_varint(row, u64::from(slot % SLOTS_PER_ROW) * 2 + u64::from(state.marker.is_some()));
            put_varint(row, state.head);
            put_varint(row, state.trimmed);
            put_delta(row, state.trimmed, state.floor_n);
            put_varint(row, state.floor_ms);
            state.marker.iter().for_each(|marker| put_bytes(row, marker));
        }
        rows
    }

    /// Decodes a checkpoint; `None` if the rows are invalid.
    pub(crate) fn from_rows(rows: &Rows) -> Option<Checkpoint> {
        let mut checkpoint = Checkpoint::default();
        rows.get(&[LOG_ROW][..])?;
        for (key, value) in rows {
            checkpoint.read_row(Input::new(key), Input::new(value))?;
        }
        Some(checkpoint)
    }

    fn read_row(&mut self, mut key: Input<'_>, mut value: Input<'_>) -> Option<()> {
        match key.array()? {
            [LOG_ROW] => {
                self.run = Run { generation: value.varint()?, clean: value.varint::<u8>()? == 1 };
                (self.next_frame, self.tail) = (value.varint()?, value.varint()?);
            }
            [SEGMENT_ROW] => {
                let (log_len, bodies_len, newest_ms) = (value.varint()?, value.varint()?, value.varint()?);
                let segment = SegmentState { log_len, bodies_len, newest_ms, dead: BitSet::default() };
                self.segments.insert(u64::from_be_bytes(key.array()?), segment);
            }
            [DEAD_ROW] => {
                let bits = &mut self.segments.get_mut(&u64::from_be_bytes(key.array()?))?.dead.0;
                let page = usize::from(u16::from_be_bytes(key.array()?));
                if page >= DEAD_ROWS_MAX || value.rest().len() > DEAD_BYTES_PER_ROW {
                    return None;
                }
                bits.resize(page * DEAD_BYTES_PER_ROW, 0);
                bits.extend_from_slice(value.rest());
            }
            [SLOTS_ROW] => {
                let first = u16::from_be_bytes(key.array()?).checked_mul(SLOTS_PER_ROW)?;
                while !value.rest().is_empty() {
                    let (tag, head, trimmed): (u16, u64, u64) = (value.varint()?, value.varint()?, value.varint()?);
                    let (floor_n, floor_ms) = (value.delta(trimmed)?, value.varint()?);
                    let marker = if tag % 2 == 1 { Some(Bytes::copy_from_slice(value.bytes()?)) } else { None };
                    let state = SlotState { head, trimmed, floor_n, floor_ms, marker };
                    self.slots.insert(first.checked_add(tag / 2)?, state);
                }
            }
            _ => return None,
        }
        Some(())
    }
}

fn varints(numbers: &[u64]) -> Vec<u8> {
    let mut out = Vec::new();
    numbers.iter().for_each(|number| put_varint(&mut out, *number));
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_round_trips_through_small_rows() {
        let mut dead = BitSet::default();
        [0, 9, 4095, 70_001].into_iter().for_each(|ordinal| dead.insert(ordinal));
        let segment = SegmentState { log_len: 1, bodies_len: 2, newest_ms: 3, dead };
        let marker = Some(Bytes::from(vec![7; crate::MARKER_BYTES_MAX]));
        let largest = SlotState { head: u64::MAX, trimmed: u64::MAX, floor_n: 1 << 62, floor_ms: u64::MAX, marker };
        let mut slots: BTreeMap<_, _> = (0..20).map(|slot| (slot, largest.clone())).collect();
        slots.insert(u16::MAX, SlotState { marker: Some(Bytes::new()), ..SlotState::default() });
        let (run, segments) = (Run { generation: 9, clean: true }, BTreeMap::from([(5, segment)]));
        let checkpoint = Checkpoint { run, next_frame: 77, tail: 5, segments, slots };
        let rows = checkpoint.to_rows();
        assert!(rows.values().all(|value| value.len() < 900));
        assert_eq!(Checkpoint::from_rows(&rows), Some(checkpoint));
        assert_eq!(Checkpoint::from_rows(&Rows::new()), None);
    }
}

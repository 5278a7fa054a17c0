//! The in-memory index: the live records of every slot and the segments they are in. This module does no I/O.
//!
//! Invariant: the index is the result of the frames that were written completely, plus retention and compaction. It
//! never reflects a write that is only queued, so a checkpoint of it never runs ahead of the log.

mod entries;
mod rooms;
mod segments;
mod slot;
mod staged;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

use bytes::Bytes;

use self::entries::Age;
pub(crate) use self::{
    entries::{Entry, RecordLocation},
    segments::{End, Segment, Segments, Totals},
    slot::Slot,
    staged::Staged,
};
use crate::{
    Retention,
    checkpoint::{Checkpoint, Run, SlotState},
    frame::{Header, Item},
};

/// A record dated this far in the future is assumed to come from a wrong clock.
const FUTURE_MS: u64 = 3_600_000;

/// Entries that arrived out of order and wait to be merged, by slot.
type Late = BTreeMap<u16, Vec<Entry>>;

/// The state in which a record is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Live,
    /// Live, but the body does not match its checksum.
    Damaged,
    Dead,
}

/// Why retention removes records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Removal {
    /// The records are too old by the wall clock. That clock may be wrong, so they can be stored again.
    Expiry,
    /// The store is full. The records and their predecessors are dropped if they arrive again.
    Eviction,
}

/// The newest record that retention removes. The slot number breaks ties in age, which are common within a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cutoff {
    age: Age,
    slot: u16,
}

impl Cutoff {
    /// A cutoff that covers all records up to `time_ms`.
    pub(crate) fn at(time_ms: u64) -> Cutoff {
        Cutoff { age: (time_ms, u64::MAX), slot: u16::MAX }
    }

    /// The age of the last record to remove from a slot.
    fn age_in(self, slot: u16) -> Option<Age> {
        match self.age {
            age if slot <= self.slot => Some(age),
            (time_ms, 0) => Some((time_ms.checked_sub(1)?, u64::MAX)),
            (time_ms, n) => Some((time_ms, n - 1)),
        }
    }
}

/// Slots, segments and the position of the log.
#[derive(Debug, Default)]
pub(crate) struct Index {
    /// Indexed by slot number, up to the highest slot used.
    slots: Vec<Slot>,
    /// The sum of [`Slot::checkpoint_bytes`], which the writer needs for every batch.
    slot_state_bytes: u64,
    /// The estimated memory of this index: the sum of [`Slot::memory_bytes`] over all slots.
    memory_bytes: u64,
    segments: Segments,
    next_frame: u64,
    /// The next frame goes to this segment or a later one.
    tail: u64,
}

impl Index {
    /// An index with the slot states and the position of `checkpoint`, but no records yet.
    pub(crate) fn new(checkpoint: &Checkpoint, next_segment: u64) -> Index {
        let (segments, next_frame) = (Segments::new(next_segment), checkpoint.next_frame);
        let mut index = Index { segments, next_frame, tail: next_segment, ..Index::default() };
        for (number, state) in &checkpoint.slots {
            index.update(*number, |slot, _| *slot.state_mut() = state.clone());
        }
        index
    }

    pub(crate) fn slot(&self, number: u16) -> Option<&Slot> {
        self.slots.get(usize::from(number))
    }

    pub(crate) fn slots(&self) -> &[Slot] {
        &self.slots
    }

    pub(crate) fn segments(&self) -> &Segments {
        &self.segments
    }

    pub(crate) fn segments_mut(&mut self) -> &mut Segments {
        &mut self.segments
    }

    pub(crate) fn next_frame(&self) -> u64 {
        self.next_frame
    }

    /// An estimate of the memory that this index uses for the live records and their rooms.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// The highest offset that each slot ever held.
    pub(crate) fn heads(&self) -> BTreeMap<u16, u64> {
        self.slots.iter().map(|slot| (slot.number(), slot.state().head)).filter(|(_, head)| *head > 0).collect()
    }

    /// Applies the next frame of the log, which takes `len` bytes at the end of `segment`.
    pub(crate) fn apply(&mut self, segment: u64, len: u64, items: &[Item<'_>]) {
        self.next_frame += 1;
        self.tail = self.tail.max(segment);
        self.segments.add_log(segment, len);
        let mut late = Late::new();
        for item in items {
            match *item {
                Item::Record(header) => self.add(segment, &header, &mut late),
                Item::Forget(slot, room) => {
                    self.merge(std::mem::take(&mut late));
                    self.update(slot, |slot, segments| slot.forget(room, segments));
                    self.segments.schedule_erasure(slot);
                }
                Item::Marker(slot, value) => {
                    self.update(slot, |slot, _| slot.state_mut().marker = Some(Bytes::copy_from_slice(value)));
                }
                Item::Trimmed(slot, n) => self.update(slot, |slot, _| {
                    let state = slot.state_mut();
                    (state.head, state.trimmed) = (state.head.max(n), state.trimmed.max(n));
                }),
            }
        }
        self.merge(late);
    }

    /// Adds records that are not new writes: those of a checkpointed segment, or copies that compaction made. Each is
    /// paired with its condition, and their frames take `len` bytes. The live ones are added to `staged`, which
    /// must be passed to [`Index::insert`] before the index is used.
    pub(crate) fn restore<'a>(
        &mut self,
        segment: u64,
        len: u64,
        records: impl Iterator<Item = (Header<'a>, Condition)>,
        staged: &mut Staged,
    ) {
        self.segments.add_log(segment, len);
        for (header, condition) in records {
            let place = self.segments.add_record(segment, &header);
            if condition == Condition::Damaged {
                self.segments.mark_damaged(place, &header);
            }
            match condition {
                Condition::Live | Condition::Damaged => staged.push(&header, place),
                Condition::Dead => {
                    self.segments.mark_dead(place, &header);
                    self.segments.schedule_erasure(header.slot);
                }
            }
        }
    }

    /// Moves the staged records into their slots.
    pub(crate) fn insert(&mut self, staged: &mut Staged) {
        staged.drain(|slot, records| {
            self.update(slot, |slot, segments| {
                let late = records.filter_map(|(header, place)| slot.insert(&header, place, segments)).collect();
                slot.merge(late, segments);
            });
        });
    }

    /// Applies retention to one slot, as [`Slot::trim`] describes.
    pub(crate) fn trim(&mut self, slot: usize, cutoff: Cutoff, now_ms: u64, removal: Removal) -> usize {
        let (Some(slot), future_ms) = (self.slots.get(slot).map(Slot::number), now_ms.saturating_add(FUTURE_MS)) else {
            return 0;
        };
        let trim = |age| self.update(slot, |slot, segments| slot.trim(age, future_ms, removal, segments));
        cutoff.age_in(slot).map_or(0, trim)
    }

    /// Removes the records of one slot that cannot be read any more, and returns their size.
    pub(crate) fn remove_unreadable(&mut self, slot: usize, retention: &dyn Retention, now_ms: u64) -> u64 {
        self.remove_from(slot, |slot, segments| slot.remove_unreadable(retention, now_ms, segments))
    }

    /// Shortens each room of a slot that `Retention::is_expendable` selects to at most `bytes_max`, oldest records
    /// first, but keeps its newest record. Returns the bytes removed.
    pub(crate) fn shorten(&mut self, slot: usize, retention: &dyn Retention, bytes_max: u64) -> u64 {
        self.remove_from(slot, |slot, segments| slot.shorten(retention, bytes_max, segments))
    }

    fn remove_from(&mut self, slot: usize, remove: impl FnOnce(&mut Slot, &mut Segments)) -> u64 {
        let before = self.segments.totals().live_bytes;
        self.update(self.slots[slot].number(), remove);
        before - self.segments.totals().live_bytes
    }

    /// Removes the records of a room from before `time_ms`, and returns whether there were any.
    pub(crate) fn remove_before(&mut self, slot: u16, room: &[u8], time_ms: u64) -> bool {
        self.slot(slot).is_some() && self.update(slot, |slot, segments| slot.remove_before(room, time_ms, segments))
    }

    /// The cutoff that removes at least `bytes` of the oldest records, or all records if there are fewer. `None` if
    /// there are no records.
    pub(crate) fn cutoff_for(&self, bytes: u64) -> Option<Cutoff> {
        /// An item of the merge heap. A chunk is decoded only when its oldest entry reaches the top.
        #[derive(PartialEq, Eq, PartialOrd, Ord)]
        enum Next {
            Chunk { slot: u16, at: usize },
            Record { slot: u16, size: u64 },
        }
        let chunks = self.slots.iter().flat_map(|slot| {
            let ages = slot.entries().chunk_ages().enumerate();
            ages.map(|(at, age)| Reverse((age, Next::Chunk { slot: slot.number(), at })))
        });
        let (mut oldest, mut sum, mut cutoff) = (chunks.collect::<BinaryHeap<_>>(), 0, None);
        while let Some(Reverse((age, next))) = oldest.pop().filter(|_| sum < bytes) {
            match next {
                Next::Chunk { slot, at } => {
                    let slot = self.slot(slot)?;
                    let record = |entry: Entry| {
                        Reverse((entry.age(), Next::Record { slot: slot.number(), size: slot.header(&entry).size() }))
                    };
                    oldest.extend(slot.entries().chunk(at).map(record));
                }
                Next::Record { slot, size } => (sum, cutoff) = (sum + size, Some(Cutoff { age, slot })),
            }
        }
        cutoff
    }

    pub(crate) fn remove_metas(&mut self) {
        self.slots.iter_mut().for_each(|slot| slot.remove_meta(&mut self.segments));
    }

    pub(crate) fn remove_markers(&mut self) {
        self.slots.iter_mut().for_each(|slot| slot.state_mut().marker = None);
        self.slot_state_bytes = self.slots.iter().map(Slot::checkpoint_bytes).sum();
    }

    /// The place of the live message with exactly this header.
    pub(crate) fn find(&self, header: &Header<'_>) -> Option<RecordLocation> {
        let slot = self.slot(header.slot)?;
        let mut entries = slot.entries().ascending(header.n, None).take_while(|entry| entry.n == header.n);
        entries.find(|entry| slot.header(entry) == *header).map(|entry| entry.place)
    }

    /// The condition of a copy of the record at `place`.
    pub(crate) fn copy_of(&self, place: RecordLocation, is_intact: bool) -> Condition {
        match (self.segments.is_live(place), is_intact) {
            (true, true) => Condition::Live,
            (true, false) => Condition::Damaged,
            (false, _) => Condition::Dead,
        }
    }

    /// A checkpoint of the current state, and the ids of the segments that it no longer needs.
    pub(crate) fn checkpoint(&self, run: Run) -> (Checkpoint, Vec<u64>) {
        debug_assert_eq!(self.slot_state_bytes, self.slots.iter().map(Slot::checkpoint_bytes).sum::<u64>());
        let written = self.segments.iter().filter(|(_, segment)| segment.bytes() > 0);
        let (obsolete, needed): (Vec<_>, Vec<_>) = written.partition(|(id, _)| self.segments.is_obsolete(*id));
        let segments = needed.into_iter().map(|(id, segment)| (id, segment.state().clone())).collect();
        let used = self.slots.iter().filter(|slot| *slot.state() != SlotState::default());
        let slots = used.map(|slot| (slot.number(), slot.state().clone())).collect();
        let checkpoint = Checkpoint { run, next_frame: self.next_frame, tail: self.tail, segments, slots };
        (checkpoint, obsolete.into_iter().map(|(id, _)| id).collect())
    }

    /// An estimate of the bytes in the rows of a checkpoint, which errs on the high side.
    pub(crate) fn checkpoint_bytes(&self) -> u64 {
        self.slot_state_bytes + self.segments.iter().len() as u64 * 48 + self.segments.totals().records / 8
    }

    fn add(&mut self, segment: u64, header: &Header<'_>, late: &mut Late) {
        let place = self.segments.add_record(segment, header);
        self.update(header.slot, |slot, segments| {
            if slot.is_below_floor(header) {
                segments.mark_dead(place, header);
            } else if let Some(entry) = slot.insert(header, place, segments) {
                late.entry(header.slot).or_default().push(entry);
            }
        });
    }

    fn merge(&mut self, late: Late) {
        for (slot, entries) in late {
            self.update(slot, |slot, segments| slot.merge(entries, segments));
        }
    }

    /// Changes a slot, which is created if it is new.
    fn update<T>(&mut self, number: u16, change: impl FnOnce(&mut Slot, &mut Segments) -> T) -> T {
        if let Some(first_missing) = u16::try_from(self.slots.len()).ok().filter(|len| *len <= number) {
            self.slots.extend((first_missing..=number).map(Slot::new));
        }
        let slot = &mut self.slots[usize::from(number)];
        self.slot_state_bytes -= slot.checkpoint_bytes();
        self.memory_bytes -= slot.memory_bytes();
        let result = change(slot, &mut self.segments);
        self.slot_state_bytes += slot.checkpoint_bytes();
        self.memory_bytes += slot.memory_bytes();
        result
    }
}

//! The index of one slot, and the rules by which its records stop being live.
//!
//! Invariants:
//! - Every entry that leaves a slot is marked dead in its segment, exactly once.
//! - Retention removes a prefix of each room, so what remains is a contiguous newest part.

use super::{
    Removal,
    entries::{Age, Entries, Entry, RecordLocation},
    rooms::Rooms,
    segments::Segments,
};
use crate::{Retention, checkpoint::SlotState, codec::to_usize, frame::Header};

/// How far the clocks of two nodes may differ without a gap appearing in a backfilled room.
const CLOCK_SKEW_MS: u64 = 10_000;
/// The bytes of memory that one record takes in the index.
const ENTRY_BYTES: usize = 16;

/// The live records and the state of a slot.
#[derive(Debug)]
pub(crate) struct Slot {
    number: u16,
    state: SlotState,
    entries: Entries,
    rooms: Rooms,
    /// The value of `put_meta`.
    meta: Option<Entry>,
}

impl Slot {
    pub(super) fn new(number: u16) -> Slot {
        Slot { number, state: SlotState::default(), entries: Entries::default(), rooms: Rooms::default(), meta: None }
    }

    pub(crate) fn number(&self) -> u16 {
        self.number
    }

    pub(crate) fn state(&self) -> &SlotState {
        &self.state
    }

    /// An upper estimate of the bytes that the state takes in a checkpoint.
    pub(super) fn checkpoint_bytes(&self) -> u64 {
        let marker = self.state.marker.as_ref().map_or(0, |marker| marker.len() as u64 + 6);
        marker + if self.state.head > 0 { 16 } else { 0 }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.rooms.all_records() * ENTRY_BYTES + self.rooms.memory()) as u64
    }

    pub(super) fn state_mut(&mut self) -> &mut SlotState {
        &mut self.state
    }

    pub(crate) fn entries(&self) -> &Entries {
        &self.entries
    }

    pub(crate) fn rooms(&self) -> &Rooms {
        &self.rooms
    }

    pub(crate) fn header(&self, entry: &Entry) -> Header<'_> {
        let room = self.rooms.key(entry.room);
        Header { slot: self.number, room, n: entry.n, time_ms: entry.time_ms, len: entry.len }
    }

    pub(crate) fn meta(&self) -> Option<(Header<'static>, RecordLocation)> {
        let Entry { n, time_ms, len, place, .. } = self.meta?;
        Some((Header { slot: self.number, room: &[], n, time_ms, len }, place))
    }

    /// Whether eviction has already removed the records that follow this one.
    pub(super) fn is_below_floor(&self, header: &Header<'_>) -> bool {
        !header.room.is_empty() && header.n <= self.state.floor_n && header.time_ms < self.state.floor_ms
    }

    /// Adds a record. If it is out of order, its entry is returned and must be passed to [`Slot::merge`] before any
    /// other change: merging many at once is much cheaper than inserting each.
    pub(super) fn insert(
        &mut self,
        header: &Header<'_>,
        place: RecordLocation,
        segments: &mut Segments,
    ) -> Option<Entry> {
        let entry = |room| Entry { n: header.n, room, time_ms: header.time_ms, len: header.len, place };
        if header.room.is_empty() {
            self.remove_meta(segments);
            self.meta = Some(entry(0));
            return None;
        }
        self.state.head = self.state.head.max(header.n);
        let entry = entry(self.rooms.acquire(header.room));
        (!self.entries.try_push(entry)).then_some(entry)
    }

    pub(super) fn merge(&mut self, late: Vec<Entry>, segments: &mut Segments) {
        let mut replaced = Vec::new();
        self.entries.merge(late, &mut replaced);
        self.release(&replaced, segments);
    }

    pub(super) fn remove_meta(&mut self, segments: &mut Segments) {
        if let Some((header, place)) = self.meta() {
            segments.mark_dead(place, &header);
            self.meta = None;
        }
    }

    /// Removes the records of a room; with an empty key, all records and the marker.
    pub(super) fn forget(&mut self, room: &[u8], segments: &mut Segments) {
        (self.state.floor_n, self.state.floor_ms) = (0, 0);
        let (room, offsets) = crate::range_key::decode(room);
        if room.is_empty() {
            self.state.marker = None;
            self.remove(|_| true, segments);
        } else if let Some(room) = self.rooms.number(room) {
            self.remove(|entry| entry.room == room && offsets.contains(&entry.n), segments);
        }
    }

    pub(super) fn remove(&mut self, should_remove: impl Fn(&Entry) -> bool, segments: &mut Segments) {
        let removed = self.entries.remove(usize::MAX, should_remove);
        self.release(&removed, segments);
    }

    /// Removes the records up to `cutoff` and returns their count. A record stays while a younger one precedes it in
    /// its room. A record dated after `future_ms` came from a wrong clock: it holds nothing back and goes with its
    /// successor.
    pub(super) fn trim(&mut self, cutoff: Age, future_ms: u64, removal: Removal, segments: &mut Segments) -> usize {
        let Some(last_chunk) = self.entries.chunk_ages().rposition(|oldest| oldest <= cutoff) else { return 0 };
        let (mut through, mut blocked) = (vec![None; self.rooms.bound()], vec![false; self.rooms.bound()]);
        for entry in self.entries.leading(last_chunk + 1) {
            let room = to_usize(entry.room);
            if entry.age() > cutoff {
                blocked[room] |= entry.time_ms <= future_ms;
            } else if !blocked[room] {
                through[room] = Some(entry.n);
            }
        }
        let removed = self.entries.remove(last_chunk + 1, |entry| Some(entry.n) <= through[to_usize(entry.room)]);
        let state = &mut self.state;
        for entry in &removed {
            state.trimmed = state.trimmed.max(entry.n);
            if removal == Removal::Eviction {
                state.floor_n = state.floor_n.max(entry.n);
                state.floor_ms = state.floor_ms.max(entry.time_ms.min(cutoff.0).saturating_add(CLOCK_SKEW_MS));
            }
        }
        self.release(&removed, segments);
        removed.len()
    }

    /// Removes the first records of each room, as far as they lie outside all its readable windows.
    pub(super) fn remove_unreadable(&mut self, retention: &dyn Retention, now_ms: u64, segments: &mut Segments) {
        let Some((oldest_ms, _)) = self.entries.chunk_ages().min() else { return };
        // For each room that may exceed its windows: those, and the times and offsets of its records.
        let to_examine = |(key, count)| {
            let windows = (count > 0).then(|| retention.readable(key))?;
            let is_covered = windows.iter().any(|window| window.covers(count, oldest_ms, now_ms));
            (!is_covered).then_some((windows, Vec::new(), Vec::new()))
        };
        let mut rooms: Vec<_> = self.rooms.iter().map(to_examine).collect();
        if rooms.iter().all(Option::is_none) {
            return;
        }
        for entry in self.entries.ascending(0, None) {
            if let Some((_, times, offsets)) = &mut rooms[to_usize(entry.room)] {
                times.push(entry.time_ms);
                offsets.push(entry.n);
            }
        }
        let through = rooms.into_iter().map(|room| {
            let (windows, times, offsets) = room?;
            let excluded = windows.iter().map(|window| window.excluded(&times, now_ms)).fold(times.len(), usize::min);
            offsets[..excluded].last().copied()
        });
        self.remove_through(&Vec::from_iter(through), segments);
    }

    /// The room number and the size of each room that has several records, exceeds `bytes`, and may be shortened when
    /// memory is short (`Retention::is_expendable`).
    pub(crate) fn rooms_above(&self, retention: &dyn Retention, bytes: u64) -> Vec<(u32, u64)> {
        let mut sizes = vec![0; self.rooms.bound()];
        self.entries.ascending(0, None).for_each(|entry| sizes[to_usize(entry.room)] += self.header(&entry).size());
        let can_shrink = |room| self.rooms.records(room) > 1 && retention.is_expendable(self.rooms.key(room));
        (0..).zip(sizes).filter(|(room, size)| *size > bytes && can_shrink(*room)).collect()
    }

    /// Removes the oldest records of each room that `Retention::is_expendable` selects, until the room has at most
    /// `bytes_max` bytes or only one record.
    pub(super) fn shorten(&mut self, retention: &dyn Retention, bytes_max: u64, segments: &mut Segments) {
        let mut through = vec![None; self.rooms.bound()];
        for (room, mut size) in self.rooms_above(retention, bytes_max) {
            for entry in self.entries.ascending(0, Some(room)).take(self.rooms.records(room) - 1) {
                if size <= bytes_max {
                    break;
                }
                (size, through[to_usize(room)]) = (size - self.header(&entry).size(), Some(entry.n));
            }
        }
        self.remove_through(&through, segments);
    }

    /// Removes each room's records up to an offset. `through` is indexed by room number.
    fn remove_through(&mut self, through: &[Option<u64>], segments: &mut Segments) {
        if let Some(last) = through.iter().flatten().max() {
            self.state.trimmed = self.state.trimmed.max(*last);
            self.remove(|entry| Some(entry.n) <= through[to_usize(entry.room)], segments);
        }
    }

    /// Removes the records of a room from before `time_ms`, and returns whether there were any.
    pub(super) fn remove_before(&mut self, room: &[u8], time_ms: u64, segments: &mut Segments) -> bool {
        let Some(room) = self.rooms.number(room).filter(|room| self.entries.has_before(*room, time_ms)) else {
            return false;
        };
        self.remove(|entry| entry.room == room && entry.time_ms < time_ms, segments);
        true
    }

    fn release(&mut self, removed: &[Entry], segments: &mut Segments) {
        for entry in removed {
            segments.mark_dead(entry.place, &self.header(entry));
            self.rooms.release(entry.room);
        }
    }
}

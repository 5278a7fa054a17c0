//! The segments of the store: their sizes, which of their records are dead, and which one takes the next write.
//!
//! Invariants:
//! - Segment ids rise and are never reused. A run never appends to a segment of an earlier run.
//! - A segment counts towards the size of the store until its files are deleted.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::entries::RecordLocation;
use crate::{
    checkpoint::{BitSet, SegmentState},
    frame::Header,
};

/// One segment.
#[derive(Debug, Default)]
pub(crate) struct Segment {
    state: SegmentState,
    records: u32,
    live_bytes: u64,
    /// Set while the segment can still grow. A pinned segment must not be compacted or deleted.
    pinned: bool,
    /// Set if a file is missing or too short, or the log is damaged. Only the index then describes the records.
    broken: bool,
    /// The slots whose dead records here may still have their bodies.
    unerased: BitSet,
}

impl Segment {
    pub(crate) fn state(&self) -> &SegmentState {
        &self.state
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.state.log_len + self.state.bodies_len
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.broken
    }

    pub(crate) fn is_pinned(&self) -> bool {
        self.pinned
    }
}

/// Sums over all segments.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    /// The size of the files.
    pub(crate) bytes: u64,
    /// The part of `bytes` used by live messages.
    pub(crate) live_bytes: u64,
    /// The part of `bytes` used by `put_meta` values.
    pub(crate) meta_bytes: u64,
    /// Records in the files, live or dead.
    pub(crate) records: u64,
}

/// The end of a segment, where the next frame and its bodies go.
#[derive(Clone, Copy, Debug)]
pub(crate) struct End {
    pub(crate) segment: u64,
    pub(crate) log_len: u64,
    pub(crate) bodies_len: u64,
}

/// All segments, by id.
#[derive(Debug, Default)]
pub(crate) struct Segments {
    all: BTreeMap<u64, Segment>,
    totals: Totals,
    next_id: u64,
    /// The segment that takes accepted writes, and when it was created.
    head: Option<(u64, u64)>,
    /// The slots whose dead records the next erasure covers.
    to_erase: BTreeSet<u16>,
    /// The slot and offset of each live message whose body failed its checksum.
    damaged: HashMap<RecordLocation, (u16, u64)>,
}

impl Segments {
    pub(super) fn new(next_id: u64) -> Segments {
        Segments { next_id, ..Segments::default() }
    }

    pub(crate) fn totals(&self) -> Totals {
        self.totals
    }

    pub(crate) fn next_id(&self) -> u64 {
        self.next_id
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Segment> {
        self.all.get(&id)
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (u64, &Segment)> {
        self.all.iter().map(|(id, segment)| (*id, segment))
    }

    pub(crate) fn end(&self, segment: u64) -> End {
        let (log_len, bodies_len) = self.get(segment).map_or((0, 0), |it| (it.state.log_len, it.state.bodies_len));
        End { segment, log_len, bodies_len }
    }

    /// Adds an empty, pinned segment.
    pub(crate) fn create(&mut self) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.all.insert(id, Segment { pinned: true, ..Segment::default() });
        id
    }

    /// Pins and returns the segment for a write. The head is replaced if it is larger than `bytes_max` or older than
    /// `age_max_ms`.
    pub(crate) fn pin_head(&mut self, bytes_max: u64, age_max_ms: u64, now_ms: u64) -> u64 {
        if let Some((id, created_ms)) = self.head
            && let Some(head) = self.all.get_mut(&id)
            && head.bytes() <= bytes_max
            && now_ms.abs_diff(created_ms) < age_max_ms
        {
            head.pinned = true;
            return id;
        }
        let id = self.create();
        self.head = Some((id, now_ms));
        id
    }

    pub(crate) fn unpin(&mut self, id: u64) {
        self.all.entry(id).and_modify(|segment| segment.pinned = false);
    }

    /// Makes sure that no later write goes to this segment.
    pub(crate) fn seal(&mut self, id: u64) {
        self.head.take_if(|(head, _)| *head == id);
    }

    /// Whether the next checkpoint leaves this segment out, after which its files can be deleted.
    pub(crate) fn is_obsolete(&self, id: u64) -> bool {
        self.head.is_none_or(|(head, _)| head != id) && self.get(id).is_some_and(|it| it.live_bytes == 0 && !it.pinned)
    }

    /// Removes a segment whose files were deleted.
    pub(crate) fn remove(&mut self, id: u64) {
        if let Some(segment) = self.all.remove(&id) {
            self.totals.bytes -= segment.bytes();
            self.totals.records -= u64::from(segment.records);
        }
    }

    pub(super) fn add_log(&mut self, id: u64, len: u64) {
        self.all.entry(id).or_default().state.log_len += len;
        self.totals.bytes += len;
    }

    /// Counts a live record at the end of a segment.
    pub(super) fn add_record(&mut self, id: u64, header: &Header<'_>) -> RecordLocation {
        let (segment, size) = (self.all.entry(id).or_default(), header.size());
        let place = RecordLocation { segment: id, ordinal: segment.records, offset: segment.state.bodies_len };
        segment.records += 1;
        segment.live_bytes += size;
        segment.state.bodies_len += header.stored_len();
        segment.state.newest_ms = segment.state.newest_ms.max(header.time_ms);
        self.totals.bytes += header.stored_len();
        self.totals.records += 1;
        *self.live_total(header) += size;
        place
    }

    pub(super) fn mark_dead(&mut self, place: RecordLocation, header: &Header<'_>) {
        let Some(segment) = self.all.get_mut(&place.segment) else { return };
        let size = header.size();
        segment.state.dead.insert(place.ordinal);
        segment.unerased.insert(header.slot.into());
        segment.live_bytes -= size;
        *self.live_total(header) -= size;
        self.clear_damaged(place);
    }

    pub(crate) fn clear_damaged(&mut self, place: RecordLocation) {
        if !self.damaged.is_empty() {
            self.damaged.remove(&place);
        }
    }

    pub(crate) fn schedule_erasure(&mut self, slot: u16) {
        self.to_erase.insert(slot);
    }

    /// Takes the slots that are scheduled for erasure, and the segments that hold dead records of them.
    pub(crate) fn take_erasure(&mut self) -> (BTreeSet<u16>, Vec<u64>) {
        let (slots, mut ids) = (std::mem::take(&mut self.to_erase), Vec::new());
        for (id, segment) in &mut self.all {
            if slots.iter().fold(false, |found, slot| segment.unerased.remove((*slot).into()) | found) {
                ids.push(*id);
            }
        }
        (slots, ids)
    }

    pub(crate) fn is_live(&self, place: RecordLocation) -> bool {
        self.get(place.segment).is_some_and(|segment| !segment.state.dead.contains(place.ordinal))
    }

    /// Notes that a record failed its checksum. Returns false if that was known or the record is no longer live.
    pub(crate) fn mark_damaged(&mut self, place: RecordLocation, header: &Header<'_>) -> bool {
        !header.room.is_empty() && self.is_live(place) && self.damaged.insert(place, (header.slot, header.n)).is_none()
    }

    /// Seals a segment whose files are damaged, and marks it for compaction.
    pub(crate) fn mark_broken(&mut self, id: u64) {
        self.seal(id);
        self.all.entry(id).and_modify(|segment| segment.broken = true);
    }

    /// Places the next record of a broken segment at `offset`, after bodies whose headers are lost.
    pub(crate) fn skip_bodies_to(&mut self, id: u64, offset: u64) {
        let len = &mut self.all.entry(id).or_default().state.bodies_len;
        self.totals.bytes += offset - std::mem::replace(len, offset);
    }

    pub(crate) fn damaged(&self) -> &HashMap<RecordLocation, (u16, u64)> {
        &self.damaged
    }

    fn live_total(&mut self, header: &Header<'_>) -> &mut u64 {
        if header.room.is_empty() { &mut self.totals.meta_bytes } else { &mut self.totals.live_bytes }
    }
}

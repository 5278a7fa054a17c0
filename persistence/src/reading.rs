//! Executes reads and scans against the index and the writes that are still queued.
//!
//! A request first selects its records while the index is locked, and then reads their bodies without the lock. If
//! compaction moved a record in between, or a body turns out to be damaged, it selects again.
//!
//! Invariant: every body is verified against its checksum, and a damaged one is counted instead of returned.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::{
    Cursor, Page, Query, Record, ScanPage,
    disk::Disk,
    error::Fault,
    frame::{CHECKSUM_BYTES, Header},
    index::{Entry, Index, RecordLocation, Slot},
    range_key,
    write::{self, Write},
};

/// The most records in one page of a scan, however small they are.
const SCAN_RECORDS_MAX: usize = 16 * 1024;
/// A multi-slot scan cursor holds the offset in this many low bits, and the slot above them.
const OFFSET_BITS: u32 = 48;

/// Returns the writes that were accepted before the request, are not in the index yet, and pass a filter.
pub(crate) type Queued<'a> = &'a dyn Fn(&dyn Fn(&Write) -> bool) -> Vec<Write>;

/// The queued writes of one slot, which take precedence over the index.
#[derive(Default)]
struct Overlay {
    /// The rooms with a queued deletion. An empty key stands for the whole slot.
    forgotten: BTreeSet<Bytes>,
    records: BTreeMap<u64, Vec<Record>>,
}

impl Overlay {
    fn of(writes: impl IntoIterator<Item = Write>) -> Overlay {
        let mut overlay = Overlay::default();
        for write in writes {
            match write {
                Write::Record(record) if !record.room.is_empty() => {
                    let same_offset = overlay.records.entry(record.n).or_default();
                    same_offset.retain(|other| other.room != record.room);
                    same_offset.push(record);
                }
                Write::Forget(_, room) => {
                    for records in overlay.records.values_mut() {
                        records.retain(|record| !range_key::selects(&room, &record.room, record.n));
                    }
                    overlay.forgotten.insert(room);
                }
                Write::Record(_) | Write::Marker(..) | Write::Trimmed(..) => {}
            }
        }
        overlay
    }

    fn hides(&self, header: &Header<'_>) -> bool {
        self.forgotten.iter().any(|key| range_key::selects(key, header.room, header.n))
            || self.records.get(&header.n).is_some_and(|records| records.iter().any(|it| it.room == header.room))
    }

    /// The stored records that are not hidden, merged with the queued ones. Both are in the order that `descending`
    /// names.
    fn merge<'a>(
        &'a self,
        stored: impl Iterator<Item = Candidate<'a>>,
        queued: impl Iterator<Item = (&'a u64, &'a Vec<Record>)>,
        descending: bool,
    ) -> impl Iterator<Item = Candidate<'a>> {
        let mut stored = stored.filter(|(header, _)| !self.hides(header)).peekable();
        let queued = queued.flat_map(|(_, records)| records);
        let mut queued = queued.map(|record| (write::header(record), Body::Queued(&record.body))).peekable();
        std::iter::from_fn(move || match (stored.peek(), queued.peek()) {
            (Some((a, _)), Some((b, _))) if (a.n < b.n) == descending => queued.next(),
            (Some(_), _) => stored.next(),
            (None, _) => queued.next(),
        })
    }
}

#[derive(Clone, Copy)]
enum Body<'a> {
    Stored(RecordLocation),
    Queued(&'a Bytes),
}

type Candidate<'a> = (Header<'a>, Body<'a>);

fn candidate<'a>(slot: &'a Slot, entry: &Entry) -> Candidate<'a> {
    (slot.header(entry), Body::Stored(entry.place))
}

/// The records of a page. The bodies of the stored ones are still empty.
#[derive(Default)]
struct Selection {
    records: Vec<Record>,
    /// Position in `records`, length and place of each body that has to be read.
    stored: Vec<(usize, u32, RecordLocation)>,
    bytes: usize,
    damaged: u64,
}

impl Selection {
    /// Adds a record, or counts it and returns false if it is known to be damaged.
    fn push(&mut self, index: &Index, (header, body): Candidate<'_>) -> bool {
        let body = match body {
            Body::Stored(place) if index.segments().damaged().contains_key(&place) => {
                self.damaged += 1;
                return false;
            }
            Body::Stored(place) => {
                self.stored.push((self.records.len(), header.len, place));
                Bytes::new()
            }
            Body::Queued(body) => body.clone(),
        };
        let previous = self.records.last().map(|record| &record.room).filter(|room| *room == header.room);
        let room = previous.cloned().unwrap_or_else(|| Bytes::copy_from_slice(header.room));
        self.bytes += crate::codec::to_usize(header.len);
        self.records.push(Record { slot: header.slot, room, n: header.n, time_ms: header.time_ms, body });
        true
    }

    fn is_full(&self, max_bytes: usize) -> bool {
        !self.records.is_empty() && (self.bytes >= max_bytes || self.records.len() >= SCAN_RECORDS_MAX)
    }
}

/// One request against a disk and the queue.
pub(crate) struct Reading<'a> {
    pub(crate) disk: &'a Disk,
    pub(crate) queued: Queued<'a>,
    /// Called with the number of records that were newly found to be damaged.
    pub(crate) on_damage: &'a dyn Fn(usize),
}

impl Reading<'_> {
    pub(crate) fn read(&self, query: &Query) -> Result<Page, Fault> {
        let concerns_room = |write: &Write| {
            write.slot() == query.slot && write.message().is_none_or(|record| record.room == query.room)
        };
        let (mut selection, (more, trimmed_through)) = self.fetch(|index, selection| {
            let more = select_room(index, &Overlay::of((self.queued)(&concerns_room)), query, selection);
            (more, index.slot(query.slot).map_or(0, |slot| slot.state().trimmed))
        })?;
        if query.newest {
            selection.records.reverse();
        }
        Ok(Page { records: selection.records, more, damaged: selection.damaged, trimmed_through })
    }

    pub(crate) fn scan_slot(&self, slot: u16, after: Cursor, max_bytes: usize) -> Result<ScanPage, Fault> {
        let Some(from) = u64::from(after).checked_add(1) else { return Ok(ScanPage::default()) };
        let (selection, last) = self.fetch(|index, selection| {
            let overlay = Overlay::of((self.queued)(&|write| write.slot() == slot));
            select_slot(index, &overlay, slot, from..u64::MAX, max_bytes, selection)
        })?;
        Ok(ScanPage { records: selection.records, next: last.map(Cursor::from), damaged: selection.damaged })
    }

    pub(crate) fn scan(&self, wanted: &dyn Fn(u16) -> bool, at: Cursor, max_bytes: usize) -> Result<ScanPage, Fault> {
        let (at, offsets) = (u64::from(at), (1 << OFFSET_BITS) - 1);
        let first = u16::try_from(at >> OFFSET_BITS).unwrap_or(u16::MAX);
        let (selection, next) = self.fetch(|index, selection| {
            let used = index.slots().iter().filter(|slot| slot.entries().last().is_some());
            let mut slots: BTreeMap<u16, Vec<Write>> = used.map(|slot| (slot.number(), Vec::new())).collect();
            (self.queued)(&|_| true).into_iter().for_each(|write| slots.entry(write.slot()).or_default().push(write));
            for (slot, queued) in slots.split_off(&first).into_iter().filter(|(slot, _)| wanted(*slot)) {
                let start = u64::from(slot) << OFFSET_BITS;
                if selection.is_full(max_bytes) {
                    return Some(start);
                }
                let from = if slot == first { at & offsets } else { 0 };
                if let Some(last) = select_slot(index, &Overlay::of(queued), slot, from..offsets, max_bytes, selection)
                {
                    return Some(start + last + 1);
                }
            }
            None
        })?;
        Ok(ScanPage { records: selection.records, next: next.map(Cursor::from), damaged: selection.damaged })
    }

    /// Selects records and reads their bodies, until all of them are intact.
    fn fetch<T>(&self, select: impl Fn(&Index, &mut Selection) -> T) -> Result<(Selection, T), Fault> {
        loop {
            let mut selection = Selection::default();
            let extra = select(&*self.disk.index()?, &mut selection);
            let located = |(at, len, place): &(usize, u32, RecordLocation)| {
                (Header { len: *len, ..write::header(&selection.records[*at]) }, *place)
            };
            let wanted: Vec<_> = selection.stored.iter().map(located).collect();
            let stored = match self.disk.read_stored(&wanted) {
                Ok(stored) => stored,
                Err(fault) => {
                    let index = self.disk.index()?;
                    if wanted.iter().all(|(_, place)| index.segments().is_live(*place)) {
                        return Err(fault);
                    }
                    continue;
                }
            };
            let broken = wanted.iter().zip(&stored).filter(|((header, _), stored)| !header.matches(stored));
            let broken: Vec<_> = broken.map(|(record, _)| record).collect();
            if broken.is_empty() {
                for ((at, ..), stored) in selection.stored.iter().zip(stored) {
                    selection.records[*at].body = stored.slice(CHECKSUM_BYTES..);
                }
                return Ok((selection, extra));
            }
            let mut index = self.disk.index()?;
            let found =
                broken.into_iter().filter(|(header, place)| index.segments_mut().mark_damaged(*place, header)).count();
            drop(index);
            if found > 0 {
                (self.on_damage)(found);
            }
        }
    }
}

/// Selects the records of a query, starting at the requested end. Returns whether the range holds more.
fn select_room(index: &Index, overlay: &Overlay, query: &Query, selection: &mut Selection) -> bool {
    let room = index.slot(query.slot).and_then(|slot| Some((slot, slot.rooms().number(&query.room)?)));
    let descending = |upto: u64| {
        let stored = room
            .into_iter()
            .flat_map(move |(slot, room)| slot.entries().descending(upto, room).map(|entry| candidate(slot, &entry)));
        let all = overlay.merge(stored, overlay.records.range(..=upto).rev(), true);
        all.take_while(|(header, _)| header.n > query.after)
    };
    let count = room.map_or(0, |(slot, room)| slot.rooms().records(room)) + overlay.records.len();
    let is_limited = count > query.keep;
    let candidates: Box<dyn Iterator<Item = Candidate<'_>>> = if query.newest {
        let kept = descending(if is_limited { u64::MAX } else { query.upto }).take(query.keep);
        Box::new(kept.skip_while(|(header, _)| header.n > query.upto))
    } else {
        let newest_dropped = is_limited.then(|| descending(u64::MAX).nth(query.keep)).flatten();
        let Some(from) = newest_dropped.map_or(query.after, |(header, _)| header.n).checked_add(1) else {
            return false;
        };
        let stored = room.into_iter().flat_map(move |(slot, room)| {
            slot.entries().ascending(from, Some(room)).map(|entry| candidate(slot, &entry))
        });
        let all = overlay.merge(stored, overlay.records.range(from..), false);
        Box::new(all.take_while(|(header, _)| header.n <= query.upto))
    };
    for candidate in candidates {
        let is_first = selection.records.is_empty();
        let is_too_large = selection.bytes + crate::codec::to_usize(candidate.0.len) > query.max_bytes && !is_first;
        if selection.records.len() >= query.limit || is_too_large || !selection.push(index, candidate) && !is_first {
            return true;
        }
    }
    false
}

/// Selects the records of a slot from `offsets.start` on. If the page fills up before the slot ends, it returns the
/// last offset in the page. A page ends only after an offset below `offsets.end`, and never between two records of one
/// offset.
fn select_slot(
    index: &Index,
    overlay: &Overlay,
    slot: u16,
    offsets: std::ops::Range<u64>,
    max_bytes: usize,
    selection: &mut Selection,
) -> Option<u64> {
    let from = offsets.start;
    let stored = index.slot(slot).into_iter();
    let stored = stored.flat_map(|slot| slot.entries().ascending(from, None).map(|entry| candidate(slot, &entry)));
    let mut last = None;
    for candidate in overlay.merge(stored, overlay.records.range(from..), false) {
        if selection.is_full(max_bytes) && last.is_some_and(|last| last < candidate.0.n && last < offsets.end) {
            return last;
        }
        last = Some(candidate.0.n);
        selection.push(index, candidate);
    }
    None
}

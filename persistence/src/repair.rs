//! Lists the damaged records, and replaces them with intact copies.
//!
//! Invariants:
//! - A damaged record keeps its place in the index until it is repaired, deleted or expired, so its loss stays known.
//! - A repair is a copy like those of compaction, not a write of the log. It never revives a deleted record.

use bytes::Bytes;

use crate::{
    Record,
    disk::Disk,
    error::Fault,
    frame::{self, Item},
    index::{Condition, Entry, Index, Staged},
    segment_log::Located,
    write,
};

/// A record whose body does not match its checksum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The room key, as in [`Record::room`].
    pub room: Bytes,
    /// The offset of the record.
    pub n: u64,
    /// The offset of the room's next record, which may be damaged too. For the room's last record it is that of the
    /// last intact one, if there is any.
    pub neighbor: Option<u64>,
}

/// The damaged records of a slot, by room and offset.
pub(crate) fn list(index: &Index, number: u16) -> Vec<Damage> {
    let (Some(slot), damaged) = (index.slot(number), index.segments().damaged()) else { return Vec::new() };
    let found = damaged.iter().filter(|(_, (slot, _))| *slot == number).filter_map(|(place, &(_, n))| {
        let entries = slot.entries();
        let Entry { room, .. } = entries.ascending(n, None).find(|entry| entry.place == *place)?;
        let last_intact = || entries.descending(n, room).find(|entry| !damaged.contains_key(&entry.place));
        let neighbor = entries.ascending(n, Some(room)).nth(1).or_else(last_intact).map(|entry| entry.n);
        Some(Damage { room: Bytes::copy_from_slice(slot.rooms().key(room)), n, neighbor })
    });
    let mut found: Vec<Damage> = found.collect();
    found.sort_unstable_by(|a, b| (&a.room, a.n).cmp(&(&b.room, b.n)));
    found
}

/// Stores those of `copies` that have the key, time and length of a damaged record, and returns their number.
pub(crate) fn replace(disk: &Disk, copies: &[Record]) -> Result<usize, Fault> {
    let mut index = disk.index()?;
    let (mut records, mut stored): (Vec<Located<'_>>, Vec<Bytes>) = Default::default();
    for copy in copies {
        let header = write::header(copy);
        if let Some(place) = index.find(&header).filter(|place| index.segments().damaged().contains_key(place)) {
            records.push((header, place));
            stored.push([&header.checksum(&copy.body)[..], &copy.body].concat().into());
        }
    }
    if records.is_empty() {
        return Ok(0);
    }
    let segment = index.segments_mut().create();
    drop(index);
    let items: Vec<Item<'_>> = records.iter().map(|(header, _)| Item::Record(*header)).collect();
    let frame = frame::encode(frame::COMPACTED, &items);
    // Another thread may save a checkpoint as soon as the index has the copies, so they are synced first.
    disk.write_segment(segment, &stored, &frame)?;

    let (mut index, mut staged) = (disk.index()?, Staged::default());
    let copies: Vec<_> = records.iter().map(|(header, place)| (*header, index.copy_of(*place, true))).collect();
    let repaired = copies.iter().filter(|(_, condition)| *condition == Condition::Live).count();
    index.restore(segment, frame.len() as u64, copies.into_iter(), &mut staged);
    index.insert(&mut staged);
    index.segments_mut().unpin(segment);
    Ok(repaired)
}

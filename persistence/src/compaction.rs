//! Copies the live records of sparse segments into new ones, so that the old ones can be deleted.
//!
//! Invariants:
//! - Copies are not part of the log. They take effect with the checkpoint that lists them, which also drops the
//!   originals.
//! - A record that is deleted or superseded while it is being copied stays dead.
//! - A damaged record is copied too, so that it can still be repaired.
//! - Copies are sorted by time. A backfill mixes old and new records in a segment; sorting groups the records that
//!   expire together.

use bytes::Bytes;

use crate::{
    codec::to_usize,
    disk::Disk,
    error::Fault,
    frame::{self, Header, Item},
    index::Staged,
    segment_log::{BATCH_BYTES, Located, SegmentLog, split},
};

/// Moves all live records out of `victims`, which must be sealed and not pinned. The caller then saves a checkpoint.
pub(crate) fn compact(disk: &Disk, victims: &[u64]) -> Result<(), Fault> {
    let mut logs = Vec::new();
    for id in victims {
        let state = disk.index()?.segments().get(*id).filter(|it| it.live_bytes() > 0).map(|it| it.state().clone());
        if let Some(state) = state {
            logs.push((*id, SegmentLog::read(disk, *id, state.log_len)?, state.dead));
        }
    }
    let (mut records, mut unlisted) = (Vec::new(), Vec::new());
    for (id, log, dead) in &logs {
        let is_broken = disk.index()?.segments().get(*id).is_some_and(|it| it.is_broken());
        match log.records().filter(|_| !is_broken) {
            Some(all) => records.extend(all.into_iter().filter(|(_, place)| !dead.contains(place.ordinal))),
            None => unlisted.extend(from_index(disk, *id)?),
        }
    }
    records.extend(unlisted.iter().map(|(room, (header, place))| (Header { room, ..*header }, *place)));
    records.sort_unstable_by_key(|(header, _)| (header.time_ms, header.n));

    let segment_bytes = disk.budget().segment_bytes(disk.index()?.segments().totals().bytes);
    for content in split(&records, segment_bytes) {
        let segment = disk.index()?.segments_mut().create();
        split(content, BATCH_BYTES).try_for_each(|batch| copy(disk, segment, batch))?;
        disk.sync_copies(segment)?;
        disk.index()?.segments_mut().unpin(segment);
    }
    Ok(())
}

/// The live records of a segment whose log cannot be used, each after its room key. This walks the whole index.
fn from_index(disk: &Disk, segment: u64) -> Result<Vec<(Vec<u8>, Located<'static>)>, Fault> {
    tracing::error!(segment, "the files of a segment are damaged; its records are moved to a new one");
    let (slots, mut found) = (disk.index()?.slots().len(), Vec::new());
    for number in 0..slots {
        let index = disk.index()?;
        let slot = &index.slots()[number];
        let all = slot.entries().ascending(0, None).map(|entry| (slot.header(&entry), entry.place)).chain(slot.meta());
        let wanted = all.filter(|(_, place)| place.segment == segment);
        found.extend(wanted.map(|(header, place)| (header.room.to_vec(), (Header { room: &[], ..header }, place))));
    }
    Ok(found)
}

fn copy(disk: &Disk, segment: u64, batch: &[Located<'_>]) -> Result<(), Fault> {
    let (mut stored, mut intact) = (disk.read_stored(batch)?, Vec::new());
    for ((header, _), stored) in batch.iter().zip(&mut stored) {
        intact.push(header.matches(stored));
        if stored.is_empty() {
            *stored = Bytes::from(vec![0; to_usize(header.stored_len())]);
        }
    }
    let items: Vec<Item<'_>> = batch.iter().map(|(header, _)| Item::Record(*header)).collect();
    let frame = frame::encode(frame::COMPACTED, &items);
    let end = disk.index()?.segments().end(segment);
    disk.write_copies(end, &stored, &frame, |index| {
        let copies =
            batch.iter().zip(intact).map(|((header, place), is_intact)| (*header, index.copy_of(*place, is_intact)));
        let (copies, mut staged) = (copies.collect::<Vec<_>>(), Staged::default());
        index.restore(segment, frame.len() as u64, copies.into_iter(), &mut staged);
        index.insert(&mut staged);
    })
}

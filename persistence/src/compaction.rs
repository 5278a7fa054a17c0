//! Copies the live records of sparse segments into new ones, so that the old ones can be deleted.
//!
//! Invariants:
//! - Copies are not part of the log. They take effect with the checkpoint that lists them, which also drops the
//!   originals.
//! - A record that is deleted or superseded while it is being copied stays dead.
//! - Copies are sorted by time. A backfill mixes old and new records in a segment; sorting groups the records that
//!   expire together.

use crate::{
    disk::Disk,
    error::Fault,
    frame::{self, FileId, Header, Item},
    index::{RecordLocation, Staged},
};

/// The number of bytes copied per batch.
const BATCH_BYTES: u64 = 1024 * 1024;

type Live<'a> = (Header<'a>, RecordLocation);

/// Moves all live records out of `victims`, which must be sealed and not pinned. The caller then saves a checkpoint.
pub(crate) fn compact(disk: &Disk, victims: &[u64]) -> Result<(), Fault> {
    let mut logs = Vec::new();
    for id in victims {
        let state = disk.index()?.segments().get(*id).filter(|it| it.live_bytes() > 0).map(|it| it.state().clone());
        if let Some(state) = state {
            let whole = 0..state.log_len;
            logs.push((*id, state, disk.read(FileId::Log(*id), &[whole])?.pop().unwrap_or_default()));
        }
    }
    let mut records: Vec<Live<'_>> = Vec::new();
    for (id, state, log) in &logs {
        let headers = frame::headers(log).filter(|_| log.len() as u64 == state.log_len);
        let mut offset = 0;
        for (ordinal, header) in (0..).zip(headers.ok_or_else(|| damaged(*id))?) {
            if !state.dead.contains(ordinal) {
                records.push((header, RecordLocation { segment: *id, ordinal, offset }));
            }
            offset += header.stored_len();
        }
    }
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

fn copy(disk: &Disk, segment: u64, batch: &[Live<'_>]) -> Result<(), Fault> {
    let stored = disk.read_stored(batch)?;
    if let Some(((_, place), _)) = batch.iter().zip(&stored).find(|(_, stored)| stored.is_empty()) {
        return Err(damaged(place.segment));
    }
    let items: Vec<Item<'_>> = batch.iter().map(|(header, _)| Item::Record(*header)).collect();
    let frame = frame::encode(frame::COMPACTED, &items);
    let end = disk.index()?.segments().end(segment);
    disk.write_copies(end, &stored, &frame, |index| {
        let copies: Vec<_> = batch.iter().map(|(header, place)| (*header, index.segments().is_live(*place))).collect();
        let mut staged = Staged::default();
        index.restore(segment, frame.len() as u64, copies.into_iter(), &mut staged);
        index.insert(&mut staged);
    })
}

/// Splits records into runs of at most `bytes`, or of one larger record.
fn split<'a, 'b>(mut records: &'a [Live<'b>], bytes: u64) -> impl Iterator<Item = &'a [Live<'b>]> {
    std::iter::from_fn(move || {
        let mut sum = 0;
        let fitting = records.iter().take_while(|(header, _)| {
            sum += header.size();
            sum <= bytes
        });
        let count = fitting.count().max(1);
        records.split_off(..count)
    })
}

fn damaged(segment: u64) -> Fault {
    Fault::Damaged(format!("segment {segment} cannot be compacted"))
}

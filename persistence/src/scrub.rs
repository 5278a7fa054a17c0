//! Verifies segments that no client reads, so that damage is found while another node still has an intact copy.
//!
//! Invariant: the scrub only marks what it finds. Compaction replaces a damaged log, and a repair a damaged body.

use std::time::{Duration, Instant};

use crate::{
    disk::Disk,
    error::Fault,
    segment_log::{self, BATCH_BYTES, SegmentLog},
};

const BYTES_PER_SECOND: u64 = 4 * 1024 * 1024;
const FIRST_PASS_AFTER: Duration = Duration::from_secs(10);
const PAUSE_BETWEEN_PASSES: Duration = Duration::from_secs(3600);
/// An open verifies this many of the newest bytes.
const VERIFIED_AT_OPEN_BYTES: u64 = 32 * 1024 * 1024;

/// The position and the pace of the background scrub.
pub(crate) struct Scrub {
    /// The segments that the current pass has yet to verify, the oldest last.
    remaining: Vec<u64>,
    due: Instant,
}

impl Scrub {
    pub(crate) fn new(now: Instant) -> Scrub {
        Scrub { remaining: Vec::new(), due: now + FIRST_PASS_AFTER }
    }

    pub(crate) fn due(&self) -> Instant {
        self.due
    }

    /// Verifies the next segment if it is due, and returns the number of newly damaged records.
    pub(crate) fn step(&mut self, disk: &Disk, now: Instant) -> Result<usize, Fault> {
        if now < self.due {
            return Ok(0);
        }
        if self.remaining.is_empty() && disk.file_bytes()?.is_some() {
            self.remaining.extend(disk.index()?.segments().iter().map(|(id, _)| id));
            self.remaining.reverse();
        }
        self.due = now + PAUSE_BETWEEN_PASSES;
        let Some(id) = self.remaining.pop() else { return Ok(0) };
        if !self.remaining.is_empty() {
            let bytes = disk.index()?.segments().get(id).map_or(0, |segment| segment.bytes());
            self.due = now + Duration::from_millis(bytes * 1000 / BYTES_PER_SECOND);
        }
        verify(disk, id)
    }
}

/// Verifies the newest segments, which a crash may have torn and clients are most likely to read.
pub(crate) fn verify_newest(disk: &Disk) -> Result<(), Fault> {
    let mut all: Vec<_> =
        disk.index()?.segments().iter().map(|(id, it)| (it.state().newest_ms, id, it.bytes())).collect();
    all.sort_unstable();
    let mut sum = 0;
    for (_, id, bytes) in all.into_iter().rev() {
        sum += bytes;
        if sum <= VERIFIED_AT_OPEN_BYTES {
            verify(disk, id)?;
        }
    }
    Ok(())
}

/// Verifies the log and the live bodies of a segment, and returns the number of newly damaged records.
pub(crate) fn verify(disk: &Disk, id: u64) -> Result<usize, Fault> {
    let len = disk.index()?.segments().end(id).log_len;
    let log = SegmentLog::read(disk, id, len)?;
    let Some(records) = log.records() else {
        disk.index()?.segments_mut().mark_broken(id);
        return Ok(0);
    };
    let mut found = 0;
    for batch in segment_log::split(&records, BATCH_BYTES) {
        let stored = segment_log::read_adjacent(disk, batch)?;
        let intact: Vec<bool> = batch.iter().zip(stored).map(|((header, _), stored)| header.matches(&stored)).collect();
        let mut index = disk.index()?;
        for ((header, place), is_intact) in batch.iter().zip(intact) {
            if is_intact {
                index.segments_mut().clear_damaged(*place);
            } else {
                found += usize::from(index.segments_mut().mark_damaged(*place, header));
            }
        }
    }
    Ok(found)
}

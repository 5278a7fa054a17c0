//! Overwrites the bodies of deleted records, so that they leave the files long before their segments do.
//!
//! Invariants:
//! - A deletion erases all dead records of its slot. That includes expired and superseded copies of the room's messages.
//! - A body is overwritten only after a saved checkpoint lists it as dead, so no crash revives it as a damaged record.
//! - Each open schedules all dead records again, so an interrupted erasure is completed.

use std::{collections::BTreeSet, time::Duration};

use crate::{
    clock,
    error::Fault,
    segment_log::{self, BATCH_BYTES, SegmentLog},
    session::Session,
};

/// After this time a step ends with its current segment, so that a full store can reclaim space in between.
const STEP: Duration = Duration::from_millis(500);

/// One pass over the segments that hold dead records of some slots.
#[derive(Default)]
pub(crate) struct Erasure {
    slots: BTreeSet<u16>,
    segments: Vec<u64>,
}

impl Erasure {
    /// Begins a pass for the deletions so far, unless one is running.
    pub(crate) fn begin(&mut self, session: &Session) -> Result<(), Fault> {
        if self.is_running() {
            return Ok(());
        }
        (self.slots, self.segments) = session.disk().index()?.segments_mut().take_erasure();
        if self.is_running() { session.checkpoint(false) } else { Ok(()) }
    }

    pub(crate) fn is_running(&self) -> bool {
        !self.segments.is_empty()
    }

    /// Continues the pass. Only the thread that saves checkpoints may call it.
    pub(crate) fn step(&mut self, session: &Session) -> Result<(), Fault> {
        let deadline = clock::now() + STEP;
        while let Some(id) = self.segments.pop_if(|_| clock::now() < deadline) {
            self.erase(session, id)?;
        }
        Ok(())
    }

    fn erase(&self, session: &Session, id: u64) -> Result<(), Fault> {
        let (disk, saved) = (session.disk(), session.disk().saved());
        let Some(state) = saved.segments.get(&id) else { return Ok(()) };
        let log = SegmentLog::read(disk, id, state.log_len)?;
        let is_broken = disk.index()?.segments().get(id).is_some_and(|it| it.is_broken());
        let Some(mut records) = log.records().filter(|_| !is_broken) else {
            // Compaction deletes the whole segment instead.
            disk.index()?.segments_mut().mark_broken(id);
            return Ok(());
        };
        records.retain(|(header, place)| state.dead.contains(place.ordinal) && self.slots.contains(&header.slot));
        for batch in segment_log::split(&records, BATCH_BYTES) {
            let changes = batch.iter().zip(disk.read_stored(batch)?).filter_map(|((header, place), stored)| {
                let erased = header.erased();
                (!stored.is_empty() && stored != erased).then_some((place.offset, erased))
            });
            if let Err(error) = disk.overwrite(id, &changes.collect::<Vec<_>>()) {
                // A bad sector fails every attempt. If the whole disk has failed, the compaction ends the session.
                tracing::warn!(%error, segment = id, "deleted history cannot be overwritten; its segment is replaced");
                disk.index()?.segments_mut().mark_broken(id);
                break;
            }
        }
        session.commit()
    }
}

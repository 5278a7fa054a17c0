//! Rebuilds the index from a checkpoint and the frames that were written after it.
//!
//! Invariants:
//! - Everything that the checkpoint lists was synced, so any defect in its logs is damage, which `salvage` handles.
//! - After the checkpoint, an incomplete frame ends the log if no later one follows: that is what a crash leaves.
//! - Only logs are read. Bodies are verified by `scrub` and by reads.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;

use crate::{
    checkpoint::{Checkpoint, SegmentState},
    error::Fault,
    frame::{self, FileId, Header, Item},
    index::{Condition, Index, Staged},
    volume::Volume,
    watchdog::Watchdog,
};

/// The files from which an index is rebuilt.
pub(crate) struct Recovery<'a> {
    volume: &'a dyn Volume,
    watchdog: &'a Watchdog,
    files: BTreeMap<FileId, u64>,
}

impl<'a> Recovery<'a> {
    pub(crate) fn new(volume: &'a dyn Volume, watchdog: &'a Watchdog) -> Result<Recovery<'a>, Fault> {
        Ok(Recovery { volume, watchdog, files: volume.list()? })
    }

    pub(crate) fn has_files(&self) -> bool {
        !self.files.is_empty()
    }

    /// The ids of the segments that have a log, ascending.
    pub(crate) fn segments(&self) -> impl Iterator<Item = u64> {
        self.files.range(..=FileId::Log(u64::MAX)).filter(|(_, len)| **len > 0).map(|(file, _)| file.segment())
    }

    pub(crate) fn read_whole(&self, file: FileId) -> Result<Bytes, Fault> {
        self.read(file, 0..self.len(file))
    }

    /// An index with the slot states of `checkpoint`. Its segments get ids from `next_segment` on, and above those of
    /// all files.
    pub(crate) fn empty_index(&self, checkpoint: &Checkpoint, next_segment: u64) -> Index {
        let used = self.files.keys().map(|file| file.segment()).chain(checkpoint.segments.keys().copied());
        Index::new(
            checkpoint,
            used.filter_map(|id| id.checked_add(1)).fold(next_segment.max(checkpoint.tail), u64::max),
        )
    }

    /// Builds the index. With `end_frame` the log must reach that frame, and is cut there.
    pub(crate) fn load(
        &self,
        checkpoint: &Checkpoint,
        end_frame: Option<u64>,
        next_segment: u64,
    ) -> Result<Index, Fault> {
        let mut index = self.empty_index(checkpoint, next_segment);

        // In the order of time, most records are appended to their slot and need no merge.
        let mut listed: Vec<_> = checkpoint.segments.iter().collect();
        listed.sort_by_key(|(_, segment)| segment.newest_ms);
        let mut staged = Staged::default();
        for (id, segment) in listed {
            self.restore(&mut index, *id, segment, &mut staged)?;
            if staged.is_full() {
                index.insert(&mut staged);
            }
        }
        index.insert(&mut staged);
        drop(staged);

        for id in self.segments().filter(|id| *id >= checkpoint.tail) {
            self.replay(&mut index, id, end_frame.unwrap_or(u64::MAX))?;
        }
        for id in self.segments().filter(|id| *id >= checkpoint.tail && end_frame.is_none()) {
            self.check_unused(&index, id)?;
        }
        if end_frame.is_some_and(|end| index.next_frame() < end) {
            return Err(Fault::Damaged("writes that were durable are missing".to_owned()));
        }
        Ok(index)
    }

    /// The intact values of `put_meta`.
    pub(crate) fn metas(&self, index: &Index) -> Result<BTreeMap<u16, Bytes>, Fault> {
        let mut metas = BTreeMap::new();
        for (header, place) in index.slots().iter().filter_map(|slot| slot.meta()) {
            let stored = self.read(FileId::Bodies(place.segment), place.offset..place.offset + header.stored_len())?;
            if header.matches(&stored) {
                metas.insert(header.slot, stored.slice(frame::CHECKSUM_BYTES..));
            } else {
                tracing::error!(slot = header.slot, "the saved state of a slot is damaged and is ignored");
            }
        }
        Ok(metas)
    }

    fn restore(&self, index: &mut Index, id: u64, segment: &SegmentState, staged: &mut Staged) -> Result<(), Fault> {
        let log = self.read(FileId::Log(id), 0..segment.log_len)?;
        let headers = frame::headers(&log).ok_or_else(|| damaged(id))?;
        let condition = |ordinal| if segment.dead.contains(ordinal) { Condition::Dead } else { Condition::Live };
        index.restore(id, log.len() as u64, headers.into_iter().zip((0..).map(condition)), staged);
        let end = index.segments().end(id);
        if (end.log_len, end.bodies_len) == (segment.log_len, segment.bodies_len) { Ok(()) } else { Err(damaged(id)) }
    }

    /// Applies the frames of a segment that continue the log.
    fn replay(&self, index: &mut Index, id: u64, end_frame: u64) -> Result<(), Fault> {
        let end = index.segments().end(id);
        let log = self.read(FileId::Log(id), end.log_len..self.len(FileId::Log(id)))?;
        let mut bodies_len = end.bodies_len;
        for frame in frame::decode(&log) {
            bodies_len += frame.items.iter().filter_map(Item::header).map(|header| header.stored_len()).sum::<u64>();
            let is_next = frame.number == index.next_frame() && frame.number < end_frame;
            if !is_next || bodies_len > self.len(FileId::Bodies(id)) {
                break;
            }
            index.apply(id, frame.len, &frame.items);
        }
        Ok(())
    }

    /// Fails if the part of a log that the index does not cover is more than a crash leaves. Then a frame is damaged,
    /// or the catalog has gone back to an earlier checkpoint.
    fn check_unused(&self, index: &Index, id: u64) -> Result<(), Fault> {
        let rest = self.read(FileId::Log(id), index.segments().end(id).log_len..self.len(FileId::Log(id)))?;
        let is_known = |header: Header<'_>| index.slot(header.slot).is_some_and(|slot| header.n <= slot.state().head);
        let is_harmless = match frame::decode(&rest).next().map(|first| first.number) {
            Some(frame::COMPACTED) => {
                frame::decode(&rest).all(|copies| copies.items.iter().filter_map(Item::header).all(is_known))
            }
            Some(number) => number <= index.next_frame(),
            None => frame::is_torn(&rest),
        };
        if is_harmless { Ok(()) } else { Err(damaged(id)) }
    }

    fn len(&self, file: FileId) -> u64 {
        self.files.get(&file).copied().unwrap_or(0)
    }

    fn read(&self, file: FileId, range: Range<u64>) -> Result<Bytes, Fault> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        Ok(self.watchdog.run("read", || self.volume.read(file, &[range]))?.pop().unwrap_or_default())
    }
}

fn damaged(segment: u64) -> Fault {
    Fault::Damaged(format!("the log of segment {segment} is damaged or does not match the catalog"))
}

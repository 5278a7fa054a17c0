//! Rebuilds the index from a checkpoint and the frames that were written after it.
//!
//! Invariants:
//! - Everything that the checkpoint lists was synced, so any defect in it is damage.
//! - After the checkpoint, the first frame that is missing or incomplete ends the log: that is what a crash leaves.
//! - Only logs are read in full. Of the bodies, those after the checkpoint and the newest [`VERIFIED_BYTES`] are
//!   verified here, and all others when they are read.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;

use crate::{
    checkpoint::{Checkpoint, SegmentState},
    codec::{Input, to_usize},
    error::Fault,
    frame::{self, FileId, Header, Item},
    index::{Index, Staged},
    volume::Volume,
    watchdog::Watchdog,
};

const VERIFIED_BYTES: u64 = 32 * 1024 * 1024;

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

    /// Builds the index. With `end_frame` the log must reach that frame, and is cut there. New segments get ids from
    /// `next_segment` on, or above those of all files.
    pub(crate) fn load(
        &self,
        checkpoint: &Checkpoint,
        end_frame: Option<u64>,
        next_segment: u64,
    ) -> Result<Index, Fault> {
        checkpoint.check_files(&self.files)?;
        let on_disk: Vec<u64> = self.files.keys().filter_map(|file| file.segment().checked_add(1)).collect();
        let mut index = Index::new(checkpoint, on_disk.into_iter().fold(next_segment.max(checkpoint.tail), u64::max));

        // In the order of time, most records are appended to their slot and need no merge.
        let mut listed: Vec<_> = checkpoint.segments.iter().collect();
        listed.sort_by_key(|(_, segment)| segment.newest_ms);
        let mut remaining: u64 = listed.iter().map(|(_, segment)| segment.bodies_len).sum();
        let mut staged = Staged::default();
        for (id, segment) in listed {
            self.restore(&mut index, *id, segment, remaining <= VERIFIED_BYTES, &mut staged)?;
            remaining -= segment.bodies_len;
            if staged.is_full() {
                index.insert(&mut staged);
            }
        }
        index.insert(&mut staged);
        drop(staged);

        for (file, len) in self.files.range(FileId::Log(checkpoint.tail)..=FileId::Log(u64::MAX)) {
            self.replay(&mut index, file.segment(), *len, end_frame.unwrap_or(u64::MAX))?;
        }
        if end_frame.is_some_and(|end| index.next_frame() < end) {
            return Err(Fault::Damaged("writes that were durable are missing".to_owned()));
        }
        Ok(index)
    }

    /// The values of `put_meta`.
    pub(crate) fn metas(&self, index: &Index) -> Result<BTreeMap<u16, Bytes>, Fault> {
        let mut metas = BTreeMap::new();
        for (header, place) in index.slots().iter().filter_map(|slot| slot.meta()) {
            let stored = self.read(FileId::Bodies(place.segment), place.offset..place.offset + header.stored_len())?;
            if !header.matches(&stored) {
                return Err(damaged(place.segment));
            }
            metas.insert(header.slot, stored.slice(frame::CHECKSUM_BYTES..));
        }
        Ok(metas)
    }

    fn restore(
        &self,
        index: &mut Index,
        id: u64,
        segment: &SegmentState,
        verify: bool,
        staged: &mut Staged,
    ) -> Result<(), Fault> {
        let log = self.read(FileId::Log(id), 0..segment.log_len)?;
        let headers = frame::headers(&log).ok_or_else(|| damaged(id))?;
        let records = || (0..).zip(&headers).map(|(ordinal, header)| (*header, !segment.dead.contains(ordinal)));
        if verify {
            let bodies = self.read(FileId::Bodies(id), 0..segment.bodies_len)?;
            let mut bodies = Input::new(&bodies);
            if !records().all(|(header, is_live)| take_body(&mut bodies, &header) || !is_live) {
                return Err(damaged(id));
            }
        }
        index.restore(id, log.len() as u64, records(), staged);
        let end = index.segments().end(id);
        if (end.log_len, end.bodies_len) == (segment.log_len, segment.bodies_len) { Ok(()) } else { Err(damaged(id)) }
    }

    /// Applies the frames of a segment that continue the log.
    fn replay(&self, index: &mut Index, id: u64, log_len: u64, end_frame: u64) -> Result<(), Fault> {
        let end = index.segments().end(id);
        let log = self.read(FileId::Log(id), end.log_len..log_len)?;
        let mut frames = frame::decode(&log).peekable();
        if frames.peek().is_none_or(|first| first.number != index.next_frame()) {
            return Ok(());
        }
        let bodies_len = self.files.get(&FileId::Bodies(id)).copied().unwrap_or(0);
        let bodies = self.read(FileId::Bodies(id), end.bodies_len..bodies_len)?;
        let mut bodies = Input::new(&bodies);
        for frame in frames {
            let is_next = frame.number == index.next_frame() && frame.number < end_frame;
            if !is_next || !frame.items.iter().filter_map(Item::header).all(|header| take_body(&mut bodies, &header)) {
                break;
            }
            index.apply(id, frame.len, &frame.items);
        }
        Ok(())
    }

    fn read(&self, file: FileId, range: Range<u64>) -> Result<Bytes, Fault> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        Ok(self.watchdog.run("read", || self.volume.read(file, &[range]))?.pop().unwrap_or_default())
    }
}

/// Consumes the next body, and returns whether it is intact.
fn take_body(bodies: &mut Input<'_>, header: &Header<'_>) -> bool {
    bodies.take(to_usize(header.stored_len())).is_some_and(|stored| header.matches(stored))
}

fn damaged(segment: u64) -> Fault {
    Fault::Damaged(format!("a checksum in segment {segment} does not match"))
}

//! Lists the records of a segment, live or dead, from its log.

use bytes::Bytes;

use crate::{
    disk::Disk,
    error::Fault,
    frame::{self, FileId, Header},
    index::RecordLocation,
};

/// The number of bytes of bodies that background work holds in memory at a time.
pub(crate) const BATCH_BYTES: u64 = 1024 * 1024;

/// A record and its place.
pub(crate) type Located<'a> = (Header<'a>, RecordLocation);

/// The first `len` bytes of a segment's log, as the disk returned them.
pub(crate) struct SegmentLog {
    segment: u64,
    len: u64,
    bytes: Bytes,
}

impl SegmentLog {
    pub(crate) fn read(disk: &Disk, segment: u64, len: u64) -> Result<SegmentLog, Fault> {
        Ok(SegmentLog { segment, len, bytes: disk.read_range(FileId::Log(segment), 0..len)? })
    }

    /// The records in the order of their bodies; `None` if the log is damaged.
    pub(crate) fn records(&self) -> Option<Vec<Located<'_>>> {
        let headers = frame::headers(&self.bytes).filter(|_| self.bytes.len() as u64 == self.len)?;
        let mut end = 0;
        let located = (0..).zip(headers).map(|(ordinal, header)| {
            let offset = end;
            end += header.stored_len();
            (header, RecordLocation { segment: self.segment, ordinal, offset })
        });
        Some(located.collect())
    }
}

/// Splits records into runs of at most `bytes`, or of one larger record.
pub(crate) fn split<'a, 'b>(mut records: &'a [Located<'b>], bytes: u64) -> impl Iterator<Item = &'a [Located<'b>]> {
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

/// Reads the stored bodies of adjacent records, usually with one call.
pub(crate) fn read_adjacent(disk: &Disk, records: &[Located<'_>]) -> Result<Vec<Bytes>, Fault> {
    let (Some((_, first)), Some((header, last))) = (records.first(), records.last()) else { return Ok(Vec::new()) };
    let mut all = disk.read_range(FileId::Bodies(first.segment), first.offset..last.offset + header.stored_len())?;
    if all.is_empty() {
        // The file was cut short, but it may still hold the first records.
        return disk.read_stored(records);
    }
    Ok(records.iter().map(|(header, _)| all.split_to(crate::codec::to_usize(header.stored_len()))).collect())
}

//! Splits an export file into records, tolerating what editors and file transfers change: a byte order mark, other line
//! ends, blank lines and a missing final line end.
//!
//! Version 0.1.0 wrote the line breaks of pretty-printed arguments into the file, so a record may span several lines.

use std::io::{self, BufRead, Read};

use serde::de::IgnoredAny;

use crate::files::key_file::BOM;

/// The size limit of the first record, which is the header. It is low, so that an unrelated large file is not read into
/// memory.
const HEADER_BYTES_MAX: usize = 64 << 10;
/// The size limit of a record. It fits a message of the highest `socketio.max_payload` twice: in base64 and as JSON.
const RECORD_BYTES_MAX: usize = 1 << 30;
/// The last field of a message's record.
const LAST_FIELD: &[u8] = br#","sum":""#;

/// Reads the records of an export file, one at a time.
pub(crate) struct Records<R> {
    input: R,
    line_end: u8,
    lines_read: u64,
    bytes_max: usize,
}

/// Why a file cannot be split into records. The message is phrased to follow the file's name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
    #[error("line {0} {1}")]
    Line(u64, &'static str),
}

impl<R: BufRead> Records<R> {
    pub(crate) fn new(mut input: R) -> Result<Records<R>, RecordError> {
        let start = input.fill_buf()?;
        let line_end = if start.contains(&b'\r') && !start.contains(&b'\n') { b'\r' } else { b'\n' };
        if start.starts_with(BOM) {
            input.consume(BOM.len());
        }
        Ok(Records { input, line_end, lines_read: 0, bytes_max: HEADER_BYTES_MAX })
    }

    /// The next record and the number of its first line; `None` at the end of the file.
    pub(crate) fn read(&mut self) -> Result<Option<(u64, String)>, RecordError> {
        let mut record = Vec::new();
        while record.trim_ascii().is_empty() {
            record.clear();
            if !self.append_line(&mut record)? {
                return Ok(None);
            }
        }
        let number = self.lines_read;
        if record.starts_with(br#"{"namespace":"#) && !ends_message(&record) && is_unfinished(&record) {
            while !ends_message(&record) && self.append_line(&mut record)? {}
        }
        if record.last() != Some(&self.line_end) && is_unfinished(&record) {
            return Err(RecordError::Line(number, "is cut short"));
        }
        self.bytes_max = RECORD_BYTES_MAX;
        let text = String::from_utf8(record)
            .map_err(|_| RecordError::Line(number, "is not UTF-8 text; save the file as UTF-8"))?;
        Ok(Some((number, text)))
    }

    /// Appends the next line with its line end; `false` at the end of the file.
    fn append_line(&mut self, record: &mut Vec<u8>) -> Result<bool, RecordError> {
        let room = (self.bytes_max + 1).saturating_sub(record.len());
        let length = self.input.by_ref().take(room as u64).read_until(self.line_end, record)?;
        self.lines_read += 1;
        if record.len() > self.bytes_max {
            return Err(RecordError::Line(self.lines_read, "is longer than any line of a history export"));
        }
        Ok(length > 0)
    }
}

/// Whether the text ends as a message's record does: with `,"sum":"`, 16 digits and `"}`.
fn ends_message(record: &[u8]) -> bool {
    let before_end = record.trim_ascii_end().strip_suffix(b"\"}").unwrap_or_default();
    before_end.get(..before_end.len().saturating_sub(16)).is_some_and(|rest| rest.ends_with(LAST_FIELD))
}

/// Whether the text is the start of a JSON value, but not all of it.
fn is_unfinished(record: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(record).is_err_and(|error| error.is_eof())
}

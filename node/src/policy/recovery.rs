//! How much history rooms retain for connection state recovery.

use std::time::Duration;

/// Frames of a record's room that are kept: the newest record, and who claimed it since.
pub(crate) const RECORDS_KEPT: usize = 16;
/// How long a record is kept that is not written again. A live one is, more than twice in that time.
pub(crate) const RECORD_TTL: Duration = Duration::from_secs(600);
/// Missed messages that are given at most to a session that comes back.
pub(crate) const MISSED_MAX: u32 = 5_000;

/// What the key of a record's room has in front of the session's private id: no client can say it.
pub(crate) const RECORDS: char = '\u{2}';

/// Whether a room holds the record of a session.
pub(crate) fn is_record(room: &str) -> bool {
    room.starts_with(RECORDS)
}

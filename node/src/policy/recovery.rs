//! How much history rooms retain for connection state recovery.

use std::time::Duration;

/// The number of frames retained in a record room: enough for the newest record and the claims since.
pub(crate) const RECORDS_KEPT: usize = 16;
/// How long a record is retained after its last write. A live session rewrites it more than twice in that time.
pub(crate) const RECORD_TTL: Duration = Duration::from_secs(600);
/// Maximum number of missed messages that a recovery replays.
pub(crate) const MISSED_MAX: u32 = 5_000;

/// The prefix of a record room's name, followed by the session's private id. Clients cannot use it in a room name.
pub(crate) const RECORDS: char = '\u{2}';

/// Whether a room holds the record of a session.
pub(crate) fn is_record(room: &str) -> bool {
    room.starts_with(RECORDS)
}

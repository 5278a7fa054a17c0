//! How much history rooms retain for connection state recovery.

use std::time::Duration;

/// The number of messages retained in the internal room that stores a session: enough for its newest record and the
/// later claims by reconnecting clients.
pub(crate) const RECORDS_KEPT: usize = 16;
/// How long a session's recovery record is retained after its last write. A live session rewrites it more than twice in
/// that time.
pub(crate) const RECORD_TTL: Duration = Duration::from_secs(600);
/// The interval at which a live session's record is rewritten.
pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(240);
/// Maximum number of missed messages that a recovery replays.
pub(crate) const MISSED_MAX: u32 = 5_000;

/// The name prefix of the internal room that stores a session's record. The session's private id follows it. Clients
/// cannot use it in a room name.
pub(crate) const RECORDS: char = '\u{2}';

/// Whether a room holds the record of a session.
pub(crate) fn is_record(room: &str) -> bool {
    room.starts_with(RECORDS)
}

//! How much history rooms retain for connection state recovery.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use crate::runtime::clock;

/// The number of messages retained in the internal room that stores a session: enough for its newest record and the
/// later claims by reconnecting clients.
pub(crate) const RECORDS_KEPT: usize = 16;
/// The number of messages retained in an internal room that records which users are online.
pub(crate) const USER_RECORDS_KEPT: usize = 128;
/// How long a session's recovery record is retained after its last write. A live session rewrites it more than twice in
/// that time.
pub(crate) const RECORD_TTL: Duration = Duration::from_secs(600);
/// The interval at which a live session's record is rewritten.
pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(240);
/// Maximum number of missed messages that a recovery replays.
pub(crate) const MISSED_MAX: u32 = 5_000;

/// The name prefix of the internal room that stores a session's record. A hash of the session's private id follows
/// it. Clients cannot use it in a room name.
pub(crate) const RECORDS: char = '\u{2}';

/// Whether a room holds the record of a session, or those of the users that are online.
pub(crate) fn is_record(room: &str) -> bool {
    room.starts_with(RECORDS)
}

/// How long the rooms and the journal retain messages for the workers' sessions. It is zero until a worker requests
/// recovery, and never falls. Clones share the value.
#[derive(Clone, Debug, Default)]
pub(crate) struct WorkerRetention {
    micros: Arc<AtomicU64>,
}

impl WorkerRetention {
    /// Raises the value to at least `retention`, and returns the previous one.
    pub(crate) fn raise(&self, retention: Duration) -> Duration {
        Duration::from_micros(self.micros.fetch_max(clock::micros(retention), Relaxed))
    }

    pub(crate) fn get(&self) -> Duration {
        Duration::from_micros(self.micros.load(Relaxed))
    }
}

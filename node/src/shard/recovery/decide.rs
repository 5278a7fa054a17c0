//! Decides whether a session can be recovered, and from which position in each room.
//!
//! Invariants: the functions are pure, recovery is all or nothing, and each cause of `recovered: false` has its own
//! reason.

use std::time::Duration;

use mesh::{room::RoomKey, slot::History};

use super::{Kind, Positions, Record, room_hash};
use crate::{metrics::RecoveryResult, shard::room::JoinOptions};

/// A session record or a reconnecting client's claim, with its offset and time in the internal room that stores the
/// session.
#[derive(Clone, Debug)]
pub(crate) struct StoredRecord {
    pub(crate) n: u64,
    pub(crate) time_ms: u64,
    pub(crate) record: Record,
}

impl StoredRecord {
    /// Decodes the history of a session's room, without the frames that an incompatible version wrote.
    pub(crate) fn all(history: &History) -> Vec<StoredRecord> {
        let stored = history.frames.iter().filter_map(|frame| {
            Some(StoredRecord { n: frame.n, time_ms: frame.time_ms, record: Record::decode(&frame.payload)? })
        });
        stored.collect()
    }
}

/// Selects the record that the claim at offset `mine` recovers. `stored` is sorted by offset.
///
/// The newest claim wins. The room's order decides that, so all claimants agree.
pub(crate) fn choose(stored: &[StoredRecord], mine: u64, window: Duration) -> Result<Record, RecoveryResult> {
    let mut claims = stored.iter().filter(|stored| stored.record.kind == Kind::Claim);
    let Some(claim) = claims.find(|claim| claim.n == mine) else { return Err(RecoveryResult::Unknown) };
    if claims.any(|other| other.n > mine) {
        return Err(RecoveryResult::Taken);
    }
    current(stored.iter().filter(|stored| stored.n < mine), claim.time_ms, window)
}

/// Selects the record of a session that can be recovered at `now_ms`.
///
/// Records are ranked by the claim under which they were written, so late writes of an earlier holder are ignored.
pub(crate) fn current<'a>(
    stored: impl IntoIterator<Item = &'a StoredRecord>,
    now_ms: u64,
    window: Duration,
) -> Result<Record, RecoveryResult> {
    let records = stored.into_iter().filter(|stored| stored.record.kind != Kind::Claim);
    let Some(newest) = records.max_by_key(|stored| (stored.record.claim, stored.n)) else {
        return Err(RecoveryResult::Unknown);
    };
    let away = Duration::from_millis(now_ms.saturating_sub(newest.time_ms));
    match newest.record.kind {
        Kind::Ended => Err(RecoveryResult::Ended),
        Kind::Away if away > window => Err(RecoveryResult::Expired),
        Kind::Live | Kind::Away | Kind::Claim if newest.record.crowded => Err(RecoveryResult::TooManyRooms),
        Kind::Live | Kind::Away | Kind::Claim => Ok(newest.record.clone()),
    }
}

/// Fails unless `history` has all messages of a room after a position in the epoch `lineage`.
pub(crate) fn check_complete(lineage: u64, history: &History) -> Result<(), RecoveryResult> {
    match history.recovered {
        _ if history.lineage != lineage => Err(RecoveryResult::Lineage),
        Some(true) => Ok(()),
        Some(false) | None => Err(RecoveryResult::NotRetained),
    }
}

/// How to rejoin one room of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RejoinPlan {
    pub(crate) room: RoomKey,
    pub(crate) lineage: u64,
    /// The offset at which the session joined the room.
    pub(crate) fence: u64,
    /// The client has missed the messages after this offset.
    pub(crate) after: u64,
    pub(crate) options: JoinOptions,
}

/// Plans the rejoin of each room in a record, for a client with this recovery `token`. `own` is the user's room,
/// which the record must contain.
pub(crate) fn plan(
    namespace: &str,
    record: &Record,
    own: Option<&str>,
    token: Option<&str>,
) -> Result<Vec<RejoinPlan>, RecoveryResult> {
    if own.is_some_and(|own| record.rooms.iter().all(|room| room.name != own)) {
        return Err(RecoveryResult::Unfenced);
    }
    // A client without a recovery token has received no events.
    let positions = match token {
        Some(token) => Positions::from_token(token).ok_or(RecoveryResult::BadToken)?,
        None => Positions::default(),
    };
    let plan = record.rooms.iter().map(|recorded| {
        let fence = recorded.fence.ok_or(RecoveryResult::Unfenced)?;
        let room = RoomKey::new(namespace, &recorded.name);
        // A position from before the session last joined the room (`fence`) is stale, so start no earlier than that
        // join.
        let after = positions.at(room_hash(&room, fence.lineage)).map_or(fence.n, |n| n.max(fence.n));
        Ok(RejoinPlan { room, lineage: fence.lineage, fence: fence.n, after, options: recorded.manner })
    });
    plan.collect()
}

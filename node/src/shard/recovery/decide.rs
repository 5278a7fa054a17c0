//! Whether a session can come back, and from where on in each room.
//!
//! Invariants: pure functions; a return is all or nothing; each way to `recovered: false` has its own reason.

use std::time::Duration;

use mesh::{room::RoomKey, wire::message::Frame};

use super::{Kind, Positions, Record, place};
use crate::{metrics::RecoveryResult, shard::room::Manner};

/// A frame of a record's room.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    pub(crate) n: u64,
    pub(crate) time_ms: u64,
    pub(crate) record: Record,
}

impl Seen {
    /// `None` if another version wrote it.
    pub(crate) fn of(frame: &Frame) -> Option<Seen> {
        Some(Seen { n: frame.n, time_ms: frame.time_ms, record: Record::decode(&frame.payload)? })
    }
}

/// The record that the claim `mine` is about. `seen` rises by `n`.
///
/// The newest claim wins, whoever made it: this is decided by the order of the room, so all that claim agree. A record counts by
/// the claim under which it was written: what an earlier holder still wrote afterwards does not.
pub(crate) fn choose(seen: &[Seen], mine: u64, window: Duration) -> Result<Record, RecoveryResult> {
    let (claims, records): (Vec<&Seen>, Vec<&Seen>) = seen.iter().partition(|seen| seen.record.kind == Kind::Claim);
    let Some(claim) = claims.iter().find(|claim| claim.n == mine) else { return Err(RecoveryResult::Unknown) };
    if claims.iter().any(|other| other.n > mine) {
        return Err(RecoveryResult::Taken);
    }
    let before = records.iter().filter(|record| record.n < mine);
    let Some(newest) = before.max_by_key(|seen| (seen.record.claim, seen.n)) else {
        return Err(RecoveryResult::Unknown);
    };
    let away = Duration::from_millis(claim.time_ms.saturating_sub(newest.time_ms));
    match newest.record.kind {
        Kind::Ended => Err(RecoveryResult::Ended),
        Kind::Away if away > window => Err(RecoveryResult::Expired),
        Kind::Live | Kind::Away | Kind::Claim if newest.record.crowded => Err(RecoveryResult::TooManyRooms),
        Kind::Live | Kind::Away | Kind::Claim => Ok(newest.record.clone()),
    }
}

/// A room to come back to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) room: RoomKey,
    pub(crate) lineage: u64,
    /// Where the session entered.
    pub(crate) fence: u64,
    /// What comes after this was missed.
    pub(crate) after: u64,
    pub(crate) manner: Manner,
}

/// The rooms of a record for a client that is `user` and shows `token`. `own` is the room that it is in without having asked.
pub(crate) fn plan(
    namespace: &str,
    record: &Record,
    user: Option<&str>,
    own: Option<&str>,
    token: Option<&str>,
) -> Result<Vec<Plan>, RecoveryResult> {
    if record.user.as_deref() != user {
        return Err(RecoveryResult::OtherUser);
    }
    if own.is_some_and(|own| record.rooms.iter().all(|room| room.name != own)) {
        return Err(RecoveryResult::Unfenced);
    }
    // Nothing was sent to a client that has no token.
    let positions = match token {
        Some(token) => Positions::of_token(token).ok_or(RecoveryResult::BadToken)?,
        None => Positions::default(),
    };
    let plan = record.rooms.iter().map(|recorded| {
        let fence = recorded.fence.ok_or(RecoveryResult::Unfenced)?;
        let room = RoomKey::new(namespace, &recorded.name);
        // What it was sent before it left and came again says nothing about now.
        let after = positions.at(place(&room, fence.lineage)).map_or(fence.n, |n| n.max(fence.n));
        Ok(Plan { room, lineage: fence.lineage, fence: fence.n, after, manner: recorded.manner })
    });
    plan.collect()
}

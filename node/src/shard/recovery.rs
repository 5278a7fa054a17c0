//! Connection state recovery: the stored state of a session, and the decision whether it can be recovered completely.
//!
//! A session's record is the newest frame of an internal room ([`SessionId::room`]). That room is ordered, replicated, handed
//! over and failed over like any other, and so is the record. The record of a worker's socket also has a `trail`, from
//! which `missed` finds the session's part of the workers' journal.
//!
//! Invariants:
//! - Nothing here depends on a connection, a clock or the mesh.
//! - A session is recovered only if every room is provably complete. Every other outcome has its own
//!   [`RecoveryResult`].

mod attempt;
mod claimant;
mod decide;
mod id;
pub(crate) mod missed;
mod record;
mod schedule;
mod session;
pub(crate) mod shown;
mod trail;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::Deserialize;

pub(crate) use attempt::{Backlog, PendingConnect, RecoveryAttempt};
pub(crate) use claimant::{Claimant, Mode};
pub(crate) use decide::{RejoinPlan, StoredRecord, check_complete, choose, current, plan};
pub(crate) use id::SessionId;
pub(crate) use record::{Fence, Kind, Record, RecordedRoom};
pub(crate) use schedule::{Operation, RecordSchedule, Timer};
pub(crate) use session::{JoinedRoom, Phase, Session};
pub(crate) use trail::{CHANGED, Checkpoint, Departure, RoomMark, Trail, unordered_key, withheld_key};

pub(crate) use crate::formats::positions::{Positions, room_hash};
pub(crate) use crate::policy::recovery::{MISSED_MAX, RECORDS_KEPT, is_record};
use crate::{config::Recovery, metrics::RecoveryResult};

/// The result of a step whose attempt has been cancelled. It is not counted.
pub(crate) const CANCELLED: RecoveryResult = RecoveryResult::Taken;

/// Maximum number of rooms of a recoverable session. A session with more is not recovered.
pub(crate) const ROOMS_MAX: usize = 32;
/// The same for a worker's socket, whose rooms the application chooses.
pub(crate) const WORKER_ROOMS_MAX: usize = 1_024;
/// Bytes of missed messages that a recovered session receives at most.
pub(crate) const MISSED_BYTES_MAX: usize = 4 << 20;

/// The length in bytes of a session's private id (`pid`), which a client presents to recover the session.
const PID_BYTES: usize = 16;
/// The same for a session that began in a worker's memory, whose id is from socket.io.
const WORKERS_PID_BYTES: usize = 15;

/// Encodes random bytes as a session's private id.
pub(crate) fn pid(random: [u8; PID_BYTES]) -> String {
    URL_SAFE_NO_PAD.encode(random)
}

/// The kind of recovery that a CONNECT requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RecoveryIntent {
    /// Start a new recoverable session.
    Begin,
    /// Recover an existing session.
    Recover {
        /// The private id that the client got when the session began.
        pid: String,
        /// The last recovery token that the client received (its `offset`), not validated yet.
        token: Option<String>,
    },
}

/// Whether the session with this id began in a worker's memory.
pub(crate) fn is_workers_pid(pid: &str) -> bool {
    decodes_to(pid, WORKERS_PID_BYTES)
}

/// Whether a worker has created this id within the last three seconds, or a second ahead of this node's clock. Such an
/// id begins with the low 16 bits of the Unix time in seconds. An id that is all random rarely matches.
pub(crate) fn is_recent_pid(pid: &str, now_us: u64) -> bool {
    let Ok(&[high, low, ..]) = URL_SAFE_NO_PAD.decode(pid).as_deref() else { return false };
    (now_us / 1_000_000 + 1).wrapping_sub(u16::from_be_bytes([high, low]).into()) % (1 << 16) <= 4
}

fn decodes_to(pid: &str, length: usize) -> bool {
    URL_SAFE_NO_PAD.decode(pid).is_ok_and(|bytes| bytes.len() == length)
}

impl RecoveryIntent {
    /// Reads the intent from the `auth` of a CONNECT. Returns `None` if recovery is off for the namespace, or is
    /// optional and was not requested.
    pub(crate) fn of(recovery: Recovery, auth: Option<&str>) -> Option<RecoveryIntent> {
        RecoveryIntent::parse(recovery, auth, |pid| decodes_to(pid, PID_BYTES))
    }

    /// As [`RecoveryIntent::of`], for a worker's client. The cluster may have adopted its session from the workers, and
    /// a token of theirs then means that the client has received nothing since.
    pub(crate) fn of_worker_client(auth: Option<&str>) -> Option<RecoveryIntent> {
        match RecoveryIntent::parse(Recovery::Always, auth, |pid| decodes_to(pid, PID_BYTES) || is_workers_pid(pid))? {
            RecoveryIntent::Recover { pid, token } if is_workers_pid(&pid) => {
                Some(RecoveryIntent::Recover { pid, token: token.filter(|it| Positions::from_token(it).is_some()) })
            }
            intent @ (RecoveryIntent::Begin | RecoveryIntent::Recover { .. }) => Some(intent),
        }
    }

    fn parse(recovery: Recovery, auth: Option<&str>, is_pid: fn(&str) -> bool) -> Option<RecoveryIntent> {
        #[derive(Default, Deserialize)]
        struct Auth<'a> {
            #[serde(default)]
            recovery: serde_json::Value,
            #[serde(default, borrow)]
            pid: Option<&'a serde_json::value::RawValue>,
            #[serde(default, borrow)]
            offset: Option<&'a serde_json::value::RawValue>,
        }
        let auth: Auth<'_> = auth.and_then(|auth| serde_json::from_str(auth).ok()).unwrap_or_default();
        let requested = auth.recovery == serde_json::Value::Bool(true);
        match recovery {
            Recovery::Off => return None,
            Recovery::Asked if !requested => return None,
            Recovery::Asked | Recovery::Always => {}
        }
        let text = |raw: Option<&serde_json::value::RawValue>| {
            raw.filter(|raw| raw.get() != "null")
                .map(|raw| serde_json::from_str::<String>(raw.get()).unwrap_or_default())
        };
        let known = text(auth.pid).filter(|pid| is_pid(pid));
        Some(known.map_or(RecoveryIntent::Begin, |pid| RecoveryIntent::Recover { pid, token: text(auth.offset) }))
    }
}

#[cfg(test)]
mod tests;

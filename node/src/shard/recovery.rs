//! Connection state recovery: what is kept of a session for its return, and whether a return can be whole (`semantics.md` 4).
//!
//! A session's record is the newest frame of a room that no client can name ([`room_of`]): such a room is ordered, held by two
//! nodes, handed over and taken over like any other, so the record is too. Nothing else keeps a session alive.
//!
//! Invariants: nothing here knows a connection, a clock or the mesh; `decide` says `recovered` only if every room can be proved
//! complete, and every other outcome has its [`Reason`](crate::metrics::RecoveryResult).

mod decide;
mod record;
mod session;
mod token;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use mesh::room::RoomKey;
use serde::Deserialize;

pub(crate) use decide::{Plan, Seen, choose, plan};
pub(crate) use record::{Fence, Kind, Record, RecordedRoom};
pub(crate) use session::{Entered, Entrance, Phase, Return, Session};
pub(crate) use token::{Positions, place};

pub(crate) use crate::policy::recovery::{MISSED_MAX, RECORDS_KEPT, is_record};
use crate::{config::Recovery, policy::recovery::RECORDS};

/// Rooms that a session can come back to; with more it does not come back.
pub(crate) const ROOMS_MAX: usize = 32;
/// Bytes of missed messages that a recovered session receives at most.
pub(crate) const MISSED_BYTES_MAX: usize = 4 << 20;

/// Bytes of a private id.
const PID_BYTES: usize = 16;

/// The room of a session's record.
pub(crate) fn room_of(namespace: &str, pid: &str) -> RoomKey {
    RoomKey::new(namespace, &format!("{RECORDS}{pid}"))
}

/// A private id of random bytes.
pub(crate) fn pid(random: [u8; PID_BYTES]) -> String {
    URL_SAFE_NO_PAD.encode(random)
}

/// What a client wants of recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Wish {
    /// To be able to come back.
    Begin,
    /// To come back.
    Return {
        /// The private id it was given.
        pid: String,
        /// The last token it was given, or whatever it takes for one.
        token: Option<String>,
    },
}

impl Wish {
    /// What the `auth` of a CONNECT says, where the namespace has it so; `None` = nothing.
    pub(crate) fn of(recovery: Recovery, auth: Option<&str>) -> Option<Wish> {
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
        let asked = auth.recovery == serde_json::Value::Bool(true);
        match recovery {
            Recovery::Off => return None,
            Recovery::Asked if !asked => return None,
            Recovery::Asked | Recovery::Always => {}
        }
        let text = |raw: Option<&serde_json::value::RawValue>| {
            raw.filter(|raw| raw.get() != "null")
                .map(|raw| serde_json::from_str::<String>(raw.get()).unwrap_or_default())
        };
        let known =
            text(auth.pid).filter(|pid| URL_SAFE_NO_PAD.decode(pid).is_ok_and(|bytes| bytes.len() == PID_BYTES));
        Some(known.map_or(Wish::Begin, |pid| Wish::Return { pid, token: text(auth.offset) }))
    }
}

#[cfg(test)]
mod tests;

//! The recovery record of a session, stored as a message in an internal room of its own (its *record room*).
//!
//! Invariants: a record is a complete snapshot, never a delta, and fields added by later versions are ignored.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Trail;
use crate::{policy::credentials::CredentialsHash, shard::room::JoinOptions};

/// The kind of a session record: the session's state, or a claim on the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    /// The state of a connected session.
    Live,
    /// The state of the session when its connection was lost.
    Away,
    /// The session was ended deliberately and cannot be recovered.
    Ended,
    /// A reconnecting client claims the session.
    Claim,
}

/// The position at which a session joined a room. The session is entitled to every message after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fence {
    pub(crate) lineage: u64,
    pub(crate) n: u64,
}

/// One room in a session's record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordedRoom {
    pub(crate) name: String,
    /// The room's position when the session joined it. `None` while the join is pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fence: Option<Fence>,
    #[serde(flatten)]
    pub(crate) manner: JoinOptions,
}

/// The stored state of a session, or a claim on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) kind: Kind,
    /// The offset of the claim under which the writer holds the session, or 0 if the writer started it.
    pub(crate) claim: u64,
    /// The public socket id. Empty in a claim.
    #[serde(default)]
    pub(crate) socket: String,
    /// The node that the session is or was connected to.
    pub(crate) node: u16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    #[serde(flatten)]
    pub(crate) credentials: Option<CredentialsHash>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) rooms: Vec<RecordedRoom>,
    /// Whether the session has too many rooms to be recovered.
    #[serde(default)]
    pub(crate) crowded: bool,
    /// Present for a worker's socket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) trail: Option<Box<Trail>>,
}

impl Record {
    /// Creates the record with which a client that reconnected to `node` claims its session.
    pub(crate) fn claim(node: u16) -> Record {
        Record {
            kind: Kind::Claim,
            claim: 0,
            socket: String::new(),
            node,
            user: None,
            credentials: None,
            rooms: Vec::new(),
            crowded: false,
            trail: None,
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        // Serializing strings and numbers cannot fail.
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    /// Decodes a record. Returns `None` if an incompatible version wrote it.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Record> {
        serde_json::from_slice(bytes).ok()
    }
}

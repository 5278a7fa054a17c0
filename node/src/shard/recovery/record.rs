//! What is kept of a session for its return, as the payload of a frame of its room.
//!
//! Invariants: a record is whole, never a change of another one; what a later version adds is passed over.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::shard::room::Manner;

/// What a frame of the room is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    /// The session as it is, while it is connected.
    Live,
    /// The session as it was when its connection ended.
    Away,
    /// It was ended on purpose and does not come back.
    Ended,
    /// Somebody wants to be this session.
    Claim,
}

/// Where a session entered a room: everything after it is its own to see.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fence {
    pub(crate) lineage: u64,
    pub(crate) n: u64,
}

/// A room of a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordedRoom {
    pub(crate) name: String,
    /// `None` = it is on the way in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fence: Option<Fence>,
    #[serde(flatten)]
    pub(crate) manner: Manner,
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) kind: Kind,
    /// The claim under which the writer is this session; 0 = it began it.
    pub(crate) claim: u64,
    /// The id clients know it by; empty in a claim.
    #[serde(default)]
    pub(crate) socket: String,
    /// The node it is or was connected to.
    pub(crate) node: u16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) rooms: Vec<RecordedRoom>,
    /// It is in more rooms than a session can come back to.
    #[serde(default)]
    pub(crate) crowded: bool,
}

impl Record {
    /// A claim by a client of `node`.
    pub(crate) fn claim(node: u16) -> Record {
        Record {
            kind: Kind::Claim,
            claim: 0,
            socket: String::new(),
            node,
            user: None,
            rooms: Vec::new(),
            crowded: false,
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        // Strings and numbers always serialise.
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    /// `None` if it is no record: another version wrote it.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Record> {
        serde_json::from_slice(bytes).ok()
    }
}

//! A session's private id, and the name of the room that holds its record.
//!
//! Invariant: the room name of a new session contains only a hash of the id, so a reader of the store or of an export
//! cannot recover the session.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytestring::ByteString;
use mesh::room::RoomKey;
use sha2::{Digest as _, Sha256};

use crate::policy::recovery::RECORDS;

/// The private id (`pid`) that a client presents to recover its session. It is a secret.
#[derive(Clone)]
pub(crate) struct SessionId {
    pid: ByteString,
    is_hashed: bool,
}

impl SessionId {
    /// The id of a session that begins on this node.
    pub(crate) fn new(pid: &str) -> SessionId {
        SessionId { pid: pid.into(), is_hashed: true }
    }

    /// The two ids under which the session of `pid` may be stored: hashed, and unhashed for a session that began while
    /// the cluster had a node of version 0.2.0 or older.
    pub(crate) fn candidates(pid: &str) -> [SessionId; 2] {
        [true, false].map(|is_hashed| SessionId { pid: pid.into(), is_hashed })
    }

    pub(crate) fn pid(&self) -> &str {
        &self.pid
    }

    /// The room that holds the session's record. A hash is longer than any valid id, so it cannot be presented as one.
    pub(crate) fn room(&self, namespace: &str) -> RoomKey {
        let mut name = String::from(RECORDS);
        if self.is_hashed {
            URL_SAFE_NO_PAD.encode_string(&Sha256::digest(self.pid.as_bytes())[..18], &mut name);
        } else {
            name.push_str(&self.pid);
        }
        RoomKey::new(namespace, &name)
    }
}

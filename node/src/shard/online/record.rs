//! The messages in the history of a bucket's room.
//!
//! The last record that names a user counts, and a user whom none names is offline. A record never implies anything
//! about other users, so the histories of two sides of a partition can be interleaved. Fields of later versions are
//! ignored.

use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::formats::maps::HashMap;

/// What the application has been sent about a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Online,
    Offline,
    /// An event may have been sent, and no worker has confirmed it.
    Uncertain,
}

/// The status of each user who is not offline.
pub(super) type Known = HashMap<ByteString, Status>;

/// One message.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    online: Vec<String>,
    offline: Vec<String>,
    uncertain: Vec<String>,
}

impl Record {
    pub(super) fn of<'a>(users: impl Iterator<Item = (&'a ByteString, Status)>) -> Record {
        let mut record = Record::default();
        for (user, status) in users {
            let list = match status {
                Status::Online => &mut record.online,
                Status::Offline => &mut record.offline,
                Status::Uncertain => &mut record.uncertain,
            };
            list.push(user.to_string());
        }
        record
    }

    pub(super) fn apply(self, known: &mut Known) {
        known.extend(self.online.into_iter().map(|user| (user.into(), Status::Online)));
        known.extend(self.uncertain.into_iter().map(|user| (user.into(), Status::Uncertain)));
        self.offline.iter().for_each(|user| _ = known.remove(user.as_str()));
    }

    pub(super) fn encode(&self) -> Bytes {
        // Serializing strings cannot fail.
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    /// Returns `None` if an incompatible version wrote the record.
    pub(super) fn decode(bytes: &[u8]) -> Option<Record> {
        serde_json::from_slice(bytes).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable() {
        let golden = br#"{"online":["ann"],"offline":["bob"],"uncertain":["cyd"]}"#;
        let users =
            [("ann".into(), Status::Online), ("bob".into(), Status::Offline), ("cyd".into(), Status::Uncertain)];
        assert_eq!(Record::of(users.iter().map(|(user, status)| (user, *status))).encode(), &golden[..]);
        let mut known = Known::from_iter([("bob".into(), Status::Online), ("dee".into(), Status::Online)]);
        Record::decode(golden).unwrap().apply(&mut known);
        assert_eq!(known, Known::from_iter([users[0].clone(), users[2].clone(), ("dee".into(), Status::Online)]));
        assert_eq!(super::super::bucket_of("ann"), 200, "a user's records are in the room of its bucket");
    }
}

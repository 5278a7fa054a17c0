//! The cluster-wide key of a room: its namespace and name, joined by a zero byte.
//!
//! Neither part contains a zero byte, because the gateway rejects names with control characters, so the key can be
//! split without a length prefix. Equal keys map to the same slot on every node.

use bytestring::ByteString;

/// The key of a room: `namespace \0 room`. Cloning is cheap.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RoomKey(ByteString);

impl RoomKey {
    /// The key of `room` in `namespace`.
    pub fn new(namespace: &str, room: &str) -> RoomKey {
        let mut key = String::with_capacity(namespace.len() + 1 + room.len());
        key.push_str(namespace);
        key.push('\0');
        key.push_str(room);
        RoomKey(key.into())
    }

    /// A key read back from the wire or the store; `None` without a separator.
    pub fn from_bytes(key: bytes::Bytes) -> Option<RoomKey> {
        let key = ByteString::try_from(key).ok()?;
        key.contains('\0').then_some(RoomKey(key))
    }

    /// A copy with its own allocation, for keys that outlive their frame: a decoded key shares the buffer of the whole
    /// frame.
    pub(crate) fn detached(&self) -> RoomKey {
        RoomKey(ByteString::from(&*self.0))
    }

    /// The namespace part.
    pub fn namespace(&self) -> &str {
        self.parts().0
    }

    /// The room part.
    pub fn room(&self) -> &str {
        self.parts().1
    }

    /// Splits the key with a plain byte scan, which is faster than a substring search for short namespaces.
    fn parts(&self) -> (&str, &str) {
        self.0.bytes().position(|byte| byte == 0).map_or(("", ""), |at| (&self.0[..at], &self.0[at + 1..]))
    }

    /// The slot that orders this room's messages.
    pub fn slot(&self) -> u16 {
        crate::slot_of(self.namespace(), self.room())
    }

    /// The whole key as bytes, as stored and sent.
    pub fn as_bytes(&self) -> &bytes::Bytes {
        self.0.as_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_splits_into_its_namespace_and_room() {
        let key = RoomKey::new("/admin", "lobby");
        assert_eq!((key.namespace(), key.room()), ("/admin", "lobby"));
        assert_eq!(RoomKey::from_bytes(key.as_bytes().clone()), Some(key));
    }

    #[test]
    fn bytes_without_a_separator_are_rejected() {
        assert_eq!(RoomKey::from_bytes(bytes::Bytes::from_static(b"lobby")), None);
        assert_eq!(RoomKey::from_bytes(bytes::Bytes::from_static(b"\xff\0x")), None);
    }
}

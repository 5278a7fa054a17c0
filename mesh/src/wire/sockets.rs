//! Bulk socket operations between nodes (`Request::Sockets`) and their replies.
//!
//! The invariants of `message` apply. A socket's description is opaque to the mesh. The requester sets a limit on a
//! listing, and the reply flags whether it was truncated.
//!
//! Layout of a reply, big-endian: `1 u8 | more u8 | count u64 | refused u64 | (id len u16 | body len u32 | id |
//! body)*`.

use bincode::{BorrowDecode, Encode};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use bytestring::ByteString;

use super::{fields::take_text, message::DecodeError};

/// The version of the reply layout.
const VERSION: u8 = 1;

/// Selects the sockets of a namespace that are in any of `rooms` and in none of `except`. A socket's id counts as a
/// room that contains only that socket.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub struct Audience<'a> {
    /// `/` or `/name`.
    pub namespace: &'a [u8],
    /// The rooms to include; empty selects the whole namespace.
    pub rooms: Vec<&'a [u8]>,
    /// The rooms to exclude.
    pub except: Vec<&'a [u8]>,
}

/// The operation to apply to each selected socket.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub enum Action<'a> {
    /// Lists up to `limit` sockets whose id is greater than `after`, sorted by id.
    List {
        /// The exclusive lower bound; empty for the first page.
        after: &'a [u8],
        /// The maximum number of sockets to list.
        limit: u32,
    },
    /// Joins the sockets to these rooms. The reply is sent when they have joined.
    Join {
        /// The rooms to join.
        rooms: Vec<&'a [u8]>,
    },
    /// Removes the sockets from these rooms.
    Leave {
        /// The rooms to leave.
        rooms: Vec<&'a [u8]>,
    },
    /// Disconnects the sockets from their namespace.
    Disconnect {
        /// Also close the underlying connection, with all of its namespaces.
        close: bool,
    },
    /// Lists up to `limit` rooms of the selected sockets whose name is greater than `after`, sorted by name. Each body
    /// is the number of selected sockets in the room, in decimal.
    Rooms {
        /// The exclusive lower bound; empty for the first page.
        after: &'a [u8],
        /// The maximum number of rooms to list.
        limit: u32,
    },
}

/// One entry of a socket or room listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListEntry {
    /// The socket's id or the room's name.
    pub id: ByteString,
    /// The entry's details, opaque to the mesh.
    pub body: ByteString,
}

/// The result of a bulk operation on one node or shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Done {
    /// The number of selected sockets.
    pub count: u64,
    /// The number of refused joins.
    pub refused: u64,
    /// The listed entries, sorted by id.
    pub sockets: Vec<ListEntry>,
    /// The listing was truncated: more entries follow the last one.
    pub more: bool,
}

impl Done {
    /// Encodes the reply.
    pub fn encode(&self) -> Bytes {
        let entry = self.sockets.iter().map(|entry| 6 + entry.id.len() + entry.body.len()).sum::<usize>();
        let mut out = BytesMut::with_capacity(18 + entry);
        out.put_slice(&[VERSION, u8::from(self.more)]);
        out.put_u64(self.count);
        out.put_u64(self.refused);
        for ListEntry { id, body } in &self.sockets {
            // Neither conversion fails: socket ids have twenty bytes, and bodies are bounded by the page size.
            let (Ok(id_len), Ok(body_len)) = (u16::try_from(id.len()), u32::try_from(body.len())) else { continue };
            out.put_u16(id_len);
            out.put_u32(body_len);
            out.put_slice(id.as_bytes());
            out.put_slice(body.as_bytes());
        }
        out.freeze()
    }

    /// Decodes a reply.
    pub fn decode(mut bytes: Bytes) -> Result<Done, DecodeError> {
        let version = bytes.try_get_u8()?;
        if version != VERSION {
            return Err(DecodeError::UnknownVersion(version));
        }
        let more = bytes.try_get_u8()? != 0;
        let (count, refused) = (bytes.try_get_u64()?, bytes.try_get_u64()?);
        let mut sockets = Vec::new();
        while bytes.has_remaining() {
            let id_len = usize::from(bytes.try_get_u16()?);
            let body_len = bytes.try_get_u32()? as usize;
            let (id, body) = (take_text(&mut bytes, id_len)?, take_text(&mut bytes, body_len)?);
            sockets.push(ListEntry { id, body });
        }
        Ok(Done { count, refused, sockets, more })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::wire::request::Request;

    #[test]
    fn the_encoding_of_a_sockets_request_is_stable() {
        let audience = Audience { namespace: b"/", rooms: vec![b"red", b"blue"], except: vec![b"x"] };
        let list = Action::List { after: b"", limit: 10 };
        let rooms = Action::Rooms { after: b"r", limit: 10 };
        for (deed, deed_bytes) in [(list, &b"\0\0\x0a"[..]), (rooms, b"\x04\x01r\x0a")] {
            let request = Request::Sockets { audience: audience.clone(), deed };
            let golden = [b"\x03\x01/\x02\x03red\x04blue\x01\x01x", deed_bytes].concat();
            assert_eq!(&request.encode()[..], golden);
            assert_eq!(Request::decode(&golden), Ok(request));
        }
    }

    #[test]
    fn the_encoding_of_a_reply_is_stable_and_truncated_entries_are_rejected() {
        let entry = ListEntry { id: "ab".into(), body: "{}".into() };
        let done = Done { count: 2, refused: 1, sockets: vec![entry], more: true };
        let golden = b"\x01\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\0\x02\0\0\0\x02ab{}";
        assert_eq!(&done.encode()[..], golden);
        assert_eq!(Done::decode(Bytes::from_static(golden)), Ok(done));
        for end in (0..golden.len()).filter(|end| *end != 18) {
            assert!(Done::decode(Bytes::from_static(&golden[..end])).is_err(), "{end} bytes");
        }
        assert_eq!(Done::decode(Bytes::from_static(b"\x02\0")), Err(DecodeError::UnknownVersion(2)));
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(
            mut bytes in proptest::collection::vec(any::<u8>(), 0..80),
            valid_header: bool,
        ) {
            if valid_header && !bytes.is_empty() {
                bytes[0] = VERSION;
            }
            if let Ok(done) = Done::decode(Bytes::from(bytes.clone())) {
                prop_assert_eq!(done.encode().len(), bytes.len());
            }
            let _ = Request::decode(&bytes);
        }
    }
}

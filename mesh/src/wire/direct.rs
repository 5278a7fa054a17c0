//! An event addressed to one socket on another node. It is not ordered with any room, so it bypasses the slots.
//!
//! As in `message`, the first byte is the kind, the layout never changes, and the decoder never panics or allocates
//! more than the size of its input. Layout, big-endian:
//!
//! ```text
//! kind u8 | version u8 | shard u8 | except count u8 | room len u16 | room
//! (except len u16, except)* | payload …to the end
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use bytestring::ByteString;

use super::{
    fields::{begin_header, put_name, take_name},
    message::DecodeError,
};
use crate::room::RoomKey;

/// The kind byte of a direct event.
const KIND: u8 = 0x22;
/// The version of a direct event's layout.
const VERSION: u8 = 1;
/// Bytes before the variable parts.
const HEADER: usize = 6;

/// An event for one socket on another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Direct {
    /// The shard that has the socket, on the receiving node.
    pub shard: u8,
    /// Namespace and id of the socket.
    pub room: RoomKey,
    /// Socket ids and rooms to exclude, at most 255. The event is dropped if the socket matches any of them.
    pub except: Vec<ByteString>,
    /// The encoded packet, in the same form as a room frame's payload.
    pub payload: Bytes,
}

impl Direct {
    /// Whether a lane message is a direct event.
    pub fn is(bytes: &[u8]) -> bool {
        bytes.first() == Some(&KIND)
    }

    /// Encodes the event for a lane. Names too long for their length fields are truncated so that encoding cannot fail;
    /// the gateway's limits reject them earlier.
    pub fn encode(&self) -> Bytes {
        let except = &self.except[..self.except.len().min(usize::from(u8::MAX))];
        let names: usize = except.iter().map(|name| 2 + name.len()).sum();
        let room = self.room.as_bytes();
        let mut out = BytesMut::with_capacity(HEADER + room.len() + names + self.payload.len());
        out.put_slice(&[KIND, VERSION, self.shard, u8::try_from(except.len()).unwrap_or(u8::MAX)]);
        put_name(&mut out, room);
        except.iter().for_each(|name| put_name(&mut out, name.as_bytes()));
        out.put_slice(&self.payload);
        out.freeze()
    }

    /// Decodes an event. Its names and payload are slices of `bytes`.
    ///
    /// # Errors
    /// The bytes are truncated or malformed, or have another kind or version.
    pub fn decode(mut bytes: Bytes) -> Result<Direct, DecodeError> {
        begin_header(&mut bytes, HEADER, KIND, VERSION)?;
        let (shard, count) = (bytes.get_u8(), bytes.get_u8());
        let room = RoomKey::from_bytes(take_name(&mut bytes)?.into_bytes()).ok_or(DecodeError::MalformedName)?;
        let except = (0..count).map(|_| take_name(&mut bytes)).collect::<Result<_, _>>()?;
        Ok(Direct { shard, room, except, payload: bytes })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn direct() -> Direct {
        let payload = Bytes::from_static(b"\x81\x0542[1]");
        Direct { shard: 3, room: RoomKey::new("/", "id"), except: vec!["red".into(), "".into()], payload }
    }

    #[test]
    fn the_encoding_of_a_direct_event_is_stable() {
        let golden = b"\x22\x01\x03\x02\0\x04/\0id\0\x03red\0\0\x81\x0542[1]";
        assert_eq!(&direct().encode()[..], golden);
        assert_eq!(Direct::decode(Bytes::from_static(golden)), Ok(direct()));
    }

    #[test]
    fn truncated_bytes_and_unknown_kinds_are_rejected() {
        let whole = direct().encode();
        for len in 0..whole.len() - direct().payload.len() {
            assert_eq!(Direct::decode(whole.slice(..len)), Err(DecodeError::Truncated), "{len}");
        }
        assert_eq!(Direct::decode(Bytes::from_static(b"\x22\x02\0\0\0\0")), Err(DecodeError::UnknownVersion(2)));
        assert_eq!(Direct::decode(Bytes::from_static(b"\x20\x01\0\0\0\0")), Err(DecodeError::UnknownKind(0x20)));
        assert_eq!(Direct::decode(Bytes::from_static(b"\x22\x01\0\0\0\0")), Err(DecodeError::MalformedName));
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(
            mut bytes in proptest::collection::vec(any::<u8>(), 0..64),
            valid_header: bool,
        ) {
            if valid_header && bytes.len() > 2 {
                bytes[..2].copy_from_slice(&[KIND, VERSION]);
            }
            let bytes = Bytes::from(bytes);
            if let Ok(direct) = Direct::decode(bytes.clone()) {
                prop_assert_eq!(direct.encode(), bytes);
            }
        }
    }
}

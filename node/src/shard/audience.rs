//! Selects recipients: rooms and sockets of a namespace, minus the members of excluded rooms.
//!
//! Invariants:
//! - A socket id acts as a room that contains only that socket.
//! - An audience without rooms is the whole namespace.
//! - Rooms keep the order in which they were added.

use bytestring::ByteString;
use mesh::wire::sockets;
use smallvec::SmallVec;

use crate::{formats::names::Names, shard::emit_error::EmitError};

/// The name of the room that contains every socket of a namespace. Clients cannot use it: their room names are not
/// empty.
pub(crate) const EVERYONE: &str = "";

/// Maximum names that one audience may exclude. A mesh message holds 255, and needs room for the sender's id and an
/// `Overlap` digest.
const EXCEPT_MAX: usize = 250;
/// Maximum total bytes of one publish to several rooms. Each room gets its own copy, all at once.
const COPIES_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The recipients of a broadcast or of a bulk operation.
#[derive(Clone, Debug)]
pub(crate) struct Audience {
    pub(crate) namespace: ByteString,
    pub(crate) rooms: SmallVec<ByteString, 1>,
    pub(crate) except: Vec<ByteString>,
}

impl Audience {
    /// Maximum rooms that one audience may name.
    pub(crate) const ROOMS_MAX: usize = 2_048;

    /// Maximum rooms for one publish with `bytes` of arguments; at least one.
    pub(crate) fn rooms_max(bytes: usize) -> usize {
        (COPIES_BYTES_MAX / bytes.max(1)).clamp(1, Audience::ROOMS_MAX)
    }

    /// Selects all sockets of a namespace.
    pub(crate) fn new(namespace: ByteString) -> Audience {
        Audience { namespace, rooms: SmallVec::new(), except: Vec::new() }
    }

    /// The members of one room of a namespace.
    pub(crate) fn of_room(namespace: ByteString, room: ByteString) -> Audience {
        Audience { rooms: SmallVec::from([room]), ..Audience::new(namespace) }
    }

    /// Checks that all room names are valid, and that there are not too many.
    pub(crate) fn check(&self, names: &Names) -> Result<(), EmitError> {
        if self.rooms.len() > Audience::ROOMS_MAX || self.except.len() > EXCEPT_MAX {
            return Err(EmitError::TooManyRooms);
        }
        let mut all = self.rooms.iter().chain(&self.except);
        if all.any(|room| names.room(room).is_err()) { Err(EmitError::Name) } else { Ok(()) }
    }

    /// Converts the audience to its mesh encoding.
    pub(crate) fn to_wire(&self) -> sockets::Audience<'_> {
        sockets::Audience {
            namespace: self.namespace.as_bytes(),
            rooms: self.rooms.iter().map(|room| &room.as_bytes()[..]).collect(),
            except: self.except.iter().map(|room| &room.as_bytes()[..]).collect(),
        }
    }

    /// Converts a peer's audience. Returns `None` if a name is not UTF-8.
    pub(crate) fn from_wire(audience: &sockets::Audience<'_>) -> Option<Audience> {
        Some(Audience {
            namespace: text(audience.namespace)?,
            rooms: audience.rooms.iter().map(|room| text(room)).collect::<Option<_>>()?,
            except: audience.except.iter().map(|room| text(room)).collect::<Option<_>>()?,
        })
    }
}

/// Copies a name from a mesh message. Returns `None` if it is not UTF-8.
pub(crate) fn text(bytes: &[u8]) -> Option<ByteString> {
    std::str::from_utf8(bytes).ok().map(ByteString::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_larger_message_may_go_to_fewer_rooms() {
        assert_eq!([0, 32 << 10, 1 << 20, 100 << 20].map(Audience::rooms_max), [2_048, 2_048, 64, 1]);
    }
}

//! The rooms that a message or request from Redis is for.
//!
//! To the Redis adapter, any value is a room, and one that no socket has joined matches nothing. So a value that cannot
//! be a room here is ignored, and a list of only such values has no recipients; it must not become a broadcast to the
//! whole namespace.

use bytestring::ByteString;
use indexmap::IndexSet;

use super::Bridge;
use crate::{
    logging::log_limit::{excerpt, warn_limited},
    shard::handler::Emitter,
};

/// The distinct, valid target rooms of a message. An empty list means the whole namespace.
pub(super) struct Recipients {
    /// An emitter for the whole namespace except the excluded rooms.
    everyone: Emitter,
    rooms: Vec<ByteString>,
}

impl Recipients {
    /// Validates the rooms. Returns `None` if no socket can be a recipient.
    pub(super) fn new(
        bridge: &Bridge,
        namespace: &str,
        rooms: &[ByteString],
        except: &[ByteString],
    ) -> Option<Recipients> {
        let everyone = bridge.node.of(namespace).bridged();
        let everyone = valid_rooms(bridge, except).iter().fold(everyone, |emitter, room| emitter.except(room));
        let valid = valid_rooms(bridge, rooms);
        (rooms.is_empty() || !valid.is_empty()).then_some(Recipients { everyone, rooms: valid })
    }

    /// All recipients as one broadcast.
    pub(super) fn all(&self) -> Emitter {
        self.to(&self.rooms)
    }

    pub(super) fn room_count(&self) -> usize {
        self.rooms.len()
    }

    /// Splits the recipients into broadcasts to at most `size` rooms. Yields each broadcast with its rooms.
    pub(super) fn parts(&self, size: usize) -> impl Iterator<Item = (Emitter, &[ByteString])> {
        let whole_namespace = self.rooms.is_empty().then_some(&self.rooms[..]);
        whole_namespace.into_iter().chain(self.rooms.chunks(size)).map(|rooms| (self.to(rooms), rooms))
    }

    fn to(&self, rooms: &[ByteString]) -> Emitter {
        rooms.iter().fold(self.everyone.clone(), |emitter, room| emitter.to(room))
    }
}

/// Returns the distinct valid room names, and logs the invalid ones. An empty name stands for `null` or `undefined`,
/// and is dropped silently.
pub(super) fn valid_rooms(bridge: &Bridge, names: &[ByteString]) -> Vec<ByteString> {
    let is_valid = |name: &&ByteString| {
        let checked = bridge.context.names.room(name);
        if let (Err(why), false) = (&checked, name.is_empty()) {
            warn_limited!(room = %excerpt(*name), %why, "ignoring an invalid room name from Redis (limits.name_bytes)");
        }
        checked.is_ok()
    };
    names.iter().filter(is_valid).collect::<IndexSet<_>>().into_iter().cloned().collect()
}

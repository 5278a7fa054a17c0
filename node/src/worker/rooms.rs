//! The names under which the node knows the workers' rooms.
//!
//! Any string names a room of a worker, but the name of an internal room is empty, starts with a control character or is
//! that of a user's room. Such names are escaped.

use std::borrow::Cow;

use mesh::room::RoomKey;

use super::{room_types, user};

const ESCAPE: char = '\u{2}';

/// The node's name for a room that a worker names.
pub(crate) fn escape(name: &str) -> Cow<'_, str> {
    let is_internal = name.chars().next().is_none_or(char::is_control) || user::is_room(name);
    if is_internal { format!("{ESCAPE}{name}").into() } else { name.into() }
}

/// Whether this is an internal room, for a user or a room's type, that is hidden from workers and listings.
pub(crate) fn is_hidden(name: &str) -> bool {
    user::is_room(name) || room_types::is_mark(name)
}

/// The worker's name for a room of the node.
pub(crate) fn unescape(name: &str) -> &str {
    name.strip_prefix(ESCAPE).unwrap_or(name)
}

/// The key of a room that a worker names.
pub(crate) fn room_key(namespace: &str, name: &str) -> RoomKey {
    RoomKey::new(namespace, &escape(name))
}

/// The key of a room that a worker names or, without a name, of the room that has all sockets of the namespace.
pub(crate) fn room_or_namespace(namespace: &str, name: Option<&str>) -> RoomKey {
    name.map_or_else(|| RoomKey::new(namespace, ""), |name| room_key(namespace, name))
}

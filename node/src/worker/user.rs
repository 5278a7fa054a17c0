//! The user that a worker names for a socket, and the room that holds the user's sockets.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytestring::ByteString;
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use crate::formats::names::{INFO_BYTES_MAX, USER_BYTES_MAX};

/// Starts the name of a user's room. `rooms::escape` keeps the workers' own rooms apart from it.
const ROOM_PREFIX: &str = "starling:user:";

/// A user's name, and what other users may see of the user.
#[derive(Debug)]
pub(crate) struct User {
    pub(crate) name: ByteString,
    pub(crate) info: Option<Box<RawValue>>,
}

impl User {
    /// Checks and copies the fields of `IDENTIFY`. An empty name stands for no user.
    pub(super) fn new(name: &str, info: &str) -> Result<Option<User>, &'static str> {
        if info.len() > INFO_BYTES_MAX {
            return Err("a user's info has more than 1,024 bytes");
        }
        let info = (!info.is_empty()).then(|| RawValue::from_string(info.to_owned())).transpose();
        let info = info.map_err(|_| "a user's info is not JSON")?;
        Ok(checked_name(name)?.map(|name| User { name, info }))
    }
}

/// Checks and copies a user's name. An empty one stands for no user.
pub(super) fn checked_name(name: &str) -> Result<Option<ByteString>, &'static str> {
    if name.len() > USER_BYTES_MAX || name.contains(char::is_control) {
        return Err("a user has at most 256 bytes, without control characters");
    }
    Ok((!name.is_empty()).then(|| name.into()))
}

/// The room of a user's sockets, through which the HTTP API reaches them. The name is hashed so that it fits
/// `limits.name_bytes`.
pub(crate) fn room_of(user: &str) -> String {
    let mut name = ROOM_PREFIX.to_owned();
    URL_SAFE_NO_PAD.encode_string(&Sha256::digest(user.as_bytes())[..12], &mut name);
    name
}

/// Whether a name has the form of [`room_of`]. Workers and listings do not see such a room.
pub(crate) fn is_room(name: &str) -> bool {
    name.starts_with(ROOM_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::rooms;

    #[test]
    fn a_user_and_its_info_are_bounded() {
        let (name, info) = ("ä".repeat(128), format!("\"{}\"", "x".repeat(1_022)));
        assert!(User::new(&name, &info).unwrap().is_some_and(|user| user.info.is_some()));
        assert!(User::new("", "").unwrap().is_none());
        for (name, info) in [(&*format!("{name}a"), ""), ("a\0", ""), ("a", &format!("{info} ")), ("a", "{")] {
            assert!(User::new(name, info).is_err(), "{name:?} {info:?}");
        }
    }

    #[test]
    fn a_worker_cannot_name_the_room_of_a_user() {
        let room = room_of("ann");
        assert!(is_room(&room) && !is_room(&rooms::escape(&room)));
        assert_eq!(rooms::unescape(&rooms::escape(&room)), room);
    }
}

//! The hidden rooms of `replay.retain`. Each stores the events with one name in one real room. The newest of these
//! events is called the *value*, and the hidden room its *log*.
//!
//! Invariant: no client or worker can name such a room, because its name starts with a control character.

use mesh::room::RoomKey;

/// In a hidden room's name, this character precedes both the event's name and the real room's name. That is
/// unambiguous, because an event's name has no control character.
const SEPARATOR: char = '\u{3}';

/// How many events the hidden room for one `replay.retain` name keeps. One is not enough, because an older event that
/// arrives late is written after the newest.
pub(crate) const SIZE: u32 = 4;

/// The key of the hidden room that stores the latest events named `name` in `room`.
pub(crate) fn of(room: &RoomKey, name: &str) -> RoomKey {
    RoomKey::new(room.namespace(), &format!("{SEPARATOR}{name}{SEPARATOR}{}", room.room()))
}

/// Splits the name of a hidden room of `replay.retain` into the event's name and the real room's name. `None` for any
/// other room.
pub(crate) fn parse(room: &str) -> Option<(&str, &str)> {
    room.strip_prefix(SEPARATOR)?.split_once(SEPARATOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_format_of_hidden_retain_rooms_stays_stable_because_it_is_stored() {
        let logs = ["final", ""].map(|room| of(&RoomKey::new("/", room), "score"));
        assert_eq!(logs[0].room(), "\u{3}score\u{3}final");
        assert_eq!(logs.each_ref().map(|log| parse(log.room())), [Some(("score", "final")), Some(("score", ""))]);
        assert_eq!(parse("score"), None);
    }
}

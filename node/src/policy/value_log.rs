//! The hidden rooms of `replay.retain`. Each holds the *value* of one name in one room, which is its newest event.
//!
//! Invariant: no client or worker can name such a room, because its name starts with a control character.

use mesh::room::RoomKey;

/// Precedes the event's name and the room's. An event's name has no control character.
const SEPARATOR: char = '\u{3}';

/// The number of writes that a log keeps. The newest event is not the last write if older ones have arrived late.
pub(crate) const SIZE: u32 = 4;

/// The log of the events named `name` in a room.
pub(crate) fn of(room: &RoomKey, name: &str) -> RoomKey {
    RoomKey::new(room.namespace(), &format!("{SEPARATOR}{name}{SEPARATOR}{}", room.room()))
}

/// The event's name and the room's, if `room` is the name of a log.
pub(crate) fn parse(room: &str) -> Option<(&str, &str)> {
    room.strip_prefix(SEPARATOR)?.split_once(SEPARATOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_log_is_stored_and_must_not_change() {
        let logs = ["final", ""].map(|room| of(&RoomKey::new("/", room), "score"));
        assert_eq!(logs[0].room(), "\u{3}score\u{3}final");
        assert_eq!(logs.each_ref().map(|log| parse(log.room())), [Some(("score", "final")), Some(("score", ""))]);
        assert_eq!(parse("score"), None);
    }
}

//! Reads from a recovery token which old events its client already has, so that a replay can omit them.
//!
//! A token has the last offset that its session was sent in each room. A new session of the same client *inherits*
//! those positions for a few seconds, because its first event replaces the token. For a room in which it is then sent
//! nothing, it keeps a *bookmark*: a hash of the position of the client's last event there, which stays valid in later
//! epochs.
//!
//! Invariants:
//! - Inherited positions and bookmarks have keys of their own, which no recovery reads.
//! - A token only narrows a replay, so a forged one harms only its sender.

use std::sync::Arc;

use mesh::{room::RoomKey, slot::Position, wire::message::Frame};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Positions, WORKER_ROOMS_MAX, room_hash};

/// The low bits that identify a key in a recovery token as an inherited position or a bookmark.
const MARK: u64 = 0x5e_ed51;
const MARK_BITS: u32 = 24;

fn marked(key: u64) -> u64 {
    key >> MARK_BITS << MARK_BITS | MARK
}

/// Whether a key in a recovery token belongs to this module: that of a position inherited from an earlier session, or
/// of a bookmark for the client's last event in a room.
pub(crate) fn owns(key: u64) -> bool {
    marked(key) == key
}

/// The initial positions of a new session, copied under separate keys from the `token` of the client's previous
/// session. Their number is limited, to leave space in the token for the new session's own.
pub(crate) fn inherit(token: &Positions) -> Positions {
    token.iter().take(WORKER_ROOMS_MAX).map(|(key, n)| (marked(key), n)).collect()
}

pub(crate) fn bookmark_key(room: &RoomKey) -> u64 {
    marked(room_hash(room, 0))
}

/// Records in a session's token that the client has the events of `room` up to the one at `at`.
pub(crate) fn set_bookmark(positions: &mut Positions, room: &RoomKey, at: Position) {
    positions.forget(bookmark_key(room));
    positions.advance(bookmark_key(room), bookmark(at));
}

fn bookmark(at: Position) -> u64 {
    xxh3_64_with_seed(&at.n.to_be_bytes(), at.lineage) >> MARK_BITS
}

/// The offset of the newest of a room's `frames` that the client already has, according to the inherited positions and
/// bookmarks in its token. Returns 0 if it has none.
pub(crate) fn last_offset(positions: &Positions, frames: &[Arc<Frame>]) -> u64 {
    let marked_at = frames.first().and_then(|frame| positions.at(bookmark_key(&frame.room)));
    let is_shown = |frame: &&Arc<Frame>| {
        positions.of(marked(room_hash(&frame.room, frame.lineage))) >= frame.n
            || marked_at == Some(bookmark(Position { lineage: frame.lineage, n: frame.n }))
    };
    frames.iter().rfind(is_shown).map_or(0, |frame| frame.n)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::envelope::tests::frame_of;

    /// Two events from before a crash, and two from after it.
    fn history(room: &RoomKey) -> [Arc<Frame>; 4] {
        let frame = |(lineage, n)| Frame { room: room.clone(), lineage, ..frame_of("/", n, "1".into()) };
        [(7, 10), (7, 20), (8, 30), (8, 40)].map(frame).map(Arc::new)
    }

    #[test]
    fn a_position_covers_only_the_events_of_its_room_and_epoch_however_often_it_is_inherited() {
        let [room, other] = ["a", "b"].map(|name| RoomKey::new("/", name));
        for (of, lineage, n, expected) in
            [(&room, 7, 10, 10), (&room, 7, 99, 20), (&room, 8, 30, 30), (&room, 9, 99, 0), (&other, 8, 40, 0)]
        {
            let inherited = inherit(&Positions::from_iter([(room_hash(of, lineage), n)]));
            assert!(inherited.iter().all(|(key, _)| owns(key) && key != room_hash(of, lineage)));
            assert_eq!([&inherited, &inherit(&inherited)].map(|it| last_offset(it, &history(&room))), [expected; 2]);
        }
    }

    #[test]
    fn a_bookmark_covers_its_event_in_any_epoch_unless_a_later_position_does_more() {
        let (room, mut positions) = (RoomKey::new("/", "a"), Positions::default());
        for (n, expected) in [(10, 10), (20, 20), (5, 0), (20, 20)] {
            set_bookmark(&mut positions, &room, Position { lineage: 7, n });
            assert_eq!(last_offset(&inherit(&positions), &history(&room)), expected);
        }
        positions.advance(room_hash(&room, 8), 30);
        assert_eq!(last_offset(&inherit(&positions), &history(&room)), 30);
    }
}

//! Reads from a recovery token which old events its client already has, so that a replay can omit them.
//!
//! A token has the last offset that its session was sent in each room. When a client reconnects with a new session, the
//! first event replaces its token, so the new session copies (*inherits*) the old offsets for a few seconds. For a room
//! with no new event in that time, it then keeps a *bookmark*: a hash of the position of the client's last event there.
//! Unlike an offset, a bookmark stays in the token when the room's epoch changes.
//!
//! Invariants:
//! - Inherited offsets and bookmarks have their own keys in the token, which session recovery does not read.
//! - A token can only shorten a replay, so a forged one harms only the client that sends it.

use std::sync::Arc;

use mesh::{room::RoomKey, slot::Position, wire::message::Frame};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Positions, WORKER_ROOMS_MAX, room_hash};

/// The low bits that tag a key in a recovery token as used only to shorten replays, and not to recover the session.
const MARK: u64 = 0x5e_ed51;
const MARK_BITS: u32 = 24;

fn marked(key: u64) -> u64 {
    key >> MARK_BITS << MARK_BITS | MARK
}

/// Whether a key in a recovery token serves only to omit events from a replay. Such a key holds an offset copied from
/// the client's previous session, or a hash of the position of the client's last event in a room.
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

/// The offset of the newest of a room's `frames` that the client already has, according to the entries that its
/// recovery token keeps for replays. Returns 0 if it has none of them.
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
    fn a_bookmark_identifies_the_clients_last_event_after_an_epoch_change_unless_a_later_offset_is_known() {
        let (room, mut positions) = (RoomKey::new("/", "a"), Positions::default());
        for (n, expected) in [(10, 10), (20, 20), (5, 0), (20, 20)] {
            set_bookmark(&mut positions, &room, Position { lineage: 7, n });
            assert_eq!(last_offset(&inherit(&positions), &history(&room)), expected);
        }
        positions.advance(room_hash(&room, 8), 30);
        assert_eq!(last_offset(&inherit(&positions), &history(&room)), 30);
    }
}

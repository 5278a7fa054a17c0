//! The joins that wait for their room's stored events: those of `replay.events`, of `replay.retain`, or both.
//!
//! A *wait* is the state of one such join, and a connection has at most one in a room. Its two parts, and the reads
//! that serve them, are in `replays` (for `replay.events`) and `values` (for `replay.retain`).
//!
//! Invariants:
//! - A join's stored events are sent only after the handlers that were running at the join have finished.
//! - A join leaves the table once it awaits neither a replay nor retained events.

mod budget;
pub(crate) mod replays;
pub(crate) mod values;

use std::time::{Duration, Instant};

use mesh::{room::RoomKey, slot::StoreFaults};

use self::{
    budget::Budget,
    replays::{PendingReplay, RoomReplays},
    values::{Found, Names, RoomValues, ValueCounts},
};
use crate::{
    formats::{
        conn_key::ConnKey,
        maps::{HashMap, OwnMap},
    },
    shard::socket_ref::SocketRef,
};

/// The delay between the end of a socket's handlers and the replay of old events to it. It gives the client's web page
/// time to create or clear the list that will show those events.
const PAGE_DELAY: Duration = Duration::from_millis(250);

/// The state of one connection that awaits a room's stored events after a join: a replay, retained events, or both.
struct Wait {
    /// The socket that has joined. `None` while the worker has only announced the join, with an `AWAIT_REPLAY` frame.
    socket: Option<SocketRef>,
    began: Instant,
    /// How long the application's handler that makes the join had already run at `began`.
    handler_age: Duration,
    /// When the stored events may be sent. `None` while the socket's handlers run.
    due: Option<Instant>,
    replay: Option<PendingReplay>,
    /// The names in `replay.retain` whose latest event the socket still lacks. `None` if it awaits no retained events.
    lacking: Option<Names>,
    /// The retained events that were read for this join, or sent live since the join. They are collected until the
    /// reads for all of the connection's rooms have finished, so that they can be sent oldest first.
    found: Vec<Found>,
}

impl Wait {
    fn is_due(&self, now: Instant) -> bool {
        self.socket.is_some() && self.due.is_some_and(|due| due <= now)
    }
}

#[derive(Default)]
struct Room {
    waits: OwnMap<ConnKey, Wait>,
    replays: RoomReplays,
    values: RoomValues,
}

/// The joins on one shard that await their room's stored events (`replay.events` or `replay.retain`).
#[derive(Default)]
pub(crate) struct JoinWaits {
    rooms: HashMap<RoomKey, Room>,
    by_connection: OwnMap<ConnKey, Vec<RoomKey>>,
    budget: Budget,
    values: ValueCounts,
    store_faults: StoreFaults,
}

impl JoinWaits {
    pub(crate) fn set_store_faults(&mut self, faults: StoreFaults) {
        self.store_faults = faults;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rooms.is_empty()
    }

    pub(crate) fn rooms_of(&self, key: ConnKey) -> Vec<RoomKey> {
        self.by_connection.get(&key).cloned().unwrap_or_default()
    }

    /// Registers a join that a worker has announced but not yet made, replacing any earlier one of that connection and
    /// room. A replay is assumed at first, so that live events can be withheld until the actual join decides.
    pub(crate) fn begin(&mut self, room: &RoomKey, key: ConnKey, handler_age: Duration, now: Instant) {
        self.take_replay(room, key);
        self.end_values(room, key);
        let replay = Some(PendingReplay::new(&self.budget));
        let entry = self.rooms.entry(room.clone()).or_default();
        let wait = Wait { socket: None, began: now, handler_age, due: None, replay, lacking: None, found: Vec::new() };
        entry.waits.insert(key, wait);
        entry.replays.add();
        self.by_connection.entry(key).or_default().push(room.clone());
    }

    /// The start time of the application's handler that made the connection's pending join of `room`.
    pub(crate) fn handler_began(&self, room: &RoomKey, key: ConnKey) -> Option<Instant> {
        self.get(room, key).and_then(|wait| wait.began.checked_sub(wait.handler_age))
    }

    /// Records that the application's handlers which were running at a connection's joins have finished. The rooms'
    /// stored events may be sent `PAGE_DELAY` later.
    pub(crate) fn note_settled(&mut self, key: ConnKey, now: Instant) {
        for room in self.by_connection.get(&key).into_iter().flatten() {
            if let Some(wait) = self.rooms.get_mut(room).and_then(|room| room.waits.get_mut(&key)) {
                wait.due.get_or_insert(now + PAGE_DELAY);
            }
        }
    }

    fn get(&self, room: &RoomKey, key: ConnKey) -> Option<&Wait> {
        self.rooms.get(room)?.waits.get(&key)
    }

    fn get_mut(&mut self, room: &RoomKey, key: ConnKey) -> Option<&mut Wait> {
        self.rooms.get_mut(room)?.waits.get_mut(&key)
    }

    fn iter(&self) -> impl Iterator<Item = (&RoomKey, ConnKey, &Wait)> {
        self.rooms.iter().flat_map(|(name, room)| room.waits.iter().map(move |(key, wait)| (name, *key, wait)))
    }

    /// Removes a join that awaits neither a replay nor retained events any more. Call this whenever either has ended.
    fn remove_if_ended(&mut self, name: &RoomKey, key: ConnKey) {
        let Some(room) = self.rooms.get_mut(name) else { return };
        if room.waits.get(&key).is_none_or(|wait| wait.replay.is_some() || wait.lacking.is_some()) {
            return;
        }
        room.waits.remove(&key);
        self.remove_room_if_unused(name);
        let rooms = self.by_connection.entry(key).or_default();
        rooms.retain(|other| other != name);
        if rooms.is_empty() {
            self.by_connection.remove(&key);
        }
    }

    fn remove_room_if_unused(&mut self, name: &RoomKey) {
        if self.rooms.get(name).is_some_and(|room| room.waits.is_empty() && !room.values.is_reading()) {
            self.rooms.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{runtime::clock, shard::socket_ref::Requester};

    #[test]
    fn a_join_waits_for_both_its_replay_and_its_retained_events_but_only_the_replay_withholds_live_events() {
        for replay_ends_first in [false, true] {
            let (mut waits, room, socket) =
                (JoinWaits::default(), RoomKey::new("/", "a"), Requester::Program.socket_ref());
            waits.begin(&room, socket.key, Duration::ZERO, clock::now());
            assert!(waits.note_join(&room, &socket, false).is_some() && waits.await_values(&room, socket.key, 1));
            for ends_replay in [replay_ends_first, !replay_ends_first] {
                assert_eq!(waits.rooms_of(socket.key), std::slice::from_ref(&room));
                if ends_replay {
                    assert!(waits.has_replays(&room) && waits.take_replay(&room, socket.key).is_some());
                    assert!(!waits.has_replays(&room) && waits.awaiting_replay(&room).next().is_none());
                } else {
                    assert!(waits.has_values() && waits.end_values(&room, socket.key) && !waits.has_values());
                }
            }
            assert!(waits.is_empty() && waits.by_connection.is_empty());
        }
    }
}

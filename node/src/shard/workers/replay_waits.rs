//! The joins that wait for their replay, each with the live events of its room that must follow that replay.
//!
//! Invariant: a wait has every stored event that its socket would have received since the join, in order.

use std::{
    cell::Cell,
    collections::BTreeSet,
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::{room::RoomKey, slot::Position, wire::message::Frame};

use super::delivery::Message;
use crate::{
    formats::{
        conn_key::ConnKey,
        maps::{HashMap, OwnMap},
    },
    metrics::ReplayResult,
    shard::socket_ref::SocketRef,
};

/// The time after a socket's handlers in which its page can mount or clear the list that shows the events.
const PAGE_DELAY: Duration = Duration::from_millis(250);
/// A replay is given up so long after its join, or when a live event has waited for `WITHHELD_MAX`.
const WAIT_MAX: Duration = Duration::from_secs(5);
const WITHHELD_MAX: Duration = Duration::from_secs(3);
/// The most memory of a shard's waits and their events.
const BYTES_MAX: usize = 64 << 20;
/// What a wait is charged for itself, its table entries and its read.
const WAIT_BYTES: usize = 1 << 10;

/// A part of `BYTES_MAX`, until it is dropped.
struct Charge {
    total: Rc<Cell<usize>>,
    bytes: usize,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.total.set(self.total.get() - self.bytes);
    }
}

/// A live event. All waits of its room share it.
pub(super) struct Withheld {
    /// The id of its stored message, or empty.
    id: ByteString,
    frames: Bytes,
    position: Option<Position>,
    source: Option<(u64, u64)>,
    since: Instant,
    _charge: Charge,
}

impl Withheld {
    pub(super) fn precedes(&self, frame: &Frame) -> bool {
        self.position.is_some_and(|at| at.lineage == frame.lineage && at.n < frame.n)
    }

    pub(super) fn message<'a>(&'a self, room: &'a RoomKey) -> Message<'a> {
        Message { stored: self.position.map(|at| (room, at)), source: self.source, ..Message::of(&self.frames) }
    }
}

/// One connection's wait in one room.
pub(super) struct Wait {
    /// Absent until the join, which follows the worker's announcement.
    socket: Option<SocketRef>,
    withheld: Vec<Rc<Withheld>>,
    began: Instant,
    /// Absent while the socket's handlers run.
    due: Option<Instant>,
    _charge: Charge,
}

impl Wait {
    pub(super) fn socket(&self) -> Option<&SocketRef> {
        self.socket.as_ref()
    }

    pub(super) fn withheld(&self) -> &[Rc<Withheld>] {
        &self.withheld
    }

    /// Returns a test for whether a stored message is among the withheld events.
    pub(super) fn withholds(&self) -> impl Fn(&Frame) -> bool {
        let (mut ids, mut offsets) = (BTreeSet::new(), BTreeSet::new());
        for event in &self.withheld {
            ids.extend(Some(&event.id).filter(|id| !id.is_empty()));
            offsets.extend(event.position.map(|at| (at.lineage, at.n)));
        }
        move |frame| ids.contains(&frame.id) || offsets.contains(&(frame.lineage, frame.n))
    }

    fn is_due(&self, now: Instant) -> bool {
        self.socket.is_some() && self.due.is_some_and(|due| due <= now)
    }

    fn failure(&self, now: Instant) -> Option<ReplayResult> {
        let has_waited = self.withheld.first().is_some_and(|oldest| oldest.since + WITHHELD_MAX <= now);
        let why = if self.is_due(now) { ReplayResult::Unavailable } else { ReplayResult::SlowHandler };
        (has_waited || self.began + WAIT_MAX <= now).then_some(why)
    }
}

#[derive(Default)]
struct Room {
    waits: OwnMap<ConnKey, Wait>,
    /// One read serves all waits that are due when its reply arrives.
    is_reading: bool,
}

/// The waits of one shard.
#[derive(Default)]
pub(super) struct ReplayWaits {
    rooms: HashMap<RoomKey, Room>,
    by_connection: OwnMap<ConnKey, Vec<RoomKey>>,
    bytes: Rc<Cell<usize>>,
}

impl ReplayWaits {
    pub(super) fn is_empty(&self) -> bool {
        self.rooms.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes.get() > BYTES_MAX
    }

    pub(super) fn has_room(&self, room: &RoomKey) -> bool {
        self.rooms.contains_key(room)
    }

    pub(super) fn get(&self, room: &RoomKey, key: ConnKey) -> Option<&Wait> {
        self.rooms.get(room)?.waits.get(&key)
    }

    /// The members of a room that wait.
    pub(super) fn sockets(&self, room: &RoomKey) -> impl Iterator<Item = &SocketRef> {
        self.rooms.get(room).into_iter().flat_map(|room| room.waits.values().filter_map(Wait::socket))
    }

    pub(super) fn rooms_of(&self, key: ConnKey) -> Vec<RoomKey> {
        self.by_connection.get(&key).cloned().unwrap_or_default()
    }

    pub(super) fn begin(&mut self, room: &RoomKey, key: ConnKey, now: Instant) {
        let wait = Wait { socket: None, withheld: Vec::new(), began: now, due: None, _charge: self.charge(WAIT_BYTES) };
        if self.rooms.entry(room.clone()).or_default().waits.insert(key, wait).is_none() {
            self.by_connection.entry(key).or_default().push(room.clone());
        }
    }

    /// Returns the wait that was announced for this join, if there is one.
    pub(super) fn note_join(&mut self, room: &RoomKey, socket: &SocketRef) -> Option<&Wait> {
        let wait = self.rooms.get_mut(room)?.waits.get_mut(&socket.key).filter(|wait| wait.socket.is_none())?;
        wait.socket = Some(socket.clone());
        Some(wait)
    }

    /// Records that the handlers which were running at a connection's joins have finished.
    pub(super) fn note_settled(&mut self, key: ConnKey, now: Instant) {
        for room in self.by_connection.get(&key).into_iter().flatten() {
            if let Some(wait) = self.rooms.get_mut(room).and_then(|room| room.waits.get_mut(&key)) {
                wait.due.get_or_insert(now + PAGE_DELAY);
            }
        }
    }

    /// Adds an event to the waits of `keys`. Returns the sockets for which it is the first.
    pub(super) fn withhold(
        &mut self,
        room: &RoomKey,
        keys: &[ConnKey],
        id: ByteString,
        message: Message<'_>,
        now: Instant,
    ) -> Vec<SocketRef> {
        let Message { frames, stored, source, .. } = message;
        let _charge = self.charge(size_of::<Withheld>() + frames.len() + keys.len() * size_of::<Rc<Withheld>>());
        let (frames, position) = (frames.clone(), stored.map(|(_, at)| at));
        let (event, mut first) = (Rc::new(Withheld { id, frames, position, source, since: now, _charge }), Vec::new());
        let Some(room) = self.rooms.get_mut(room) else { return first };
        for key in keys {
            if let Some(wait) = room.waits.get_mut(key) {
                first.extend(wait.socket().filter(|_| wait.withheld.is_empty()).cloned());
                wait.withheld.push(event.clone());
            }
        }
        first
    }

    pub(super) fn take(&mut self, room: &RoomKey, key: ConnKey) -> Option<Wait> {
        let waits = &mut self.rooms.get_mut(room)?.waits;
        let wait = waits.remove(&key)?;
        if waits.is_empty() {
            self.rooms.remove(room);
        }
        let rooms = self.by_connection.entry(key).or_default();
        rooms.retain(|other| other != room);
        if rooms.is_empty() {
            self.by_connection.remove(&key);
        }
        Some(wait)
    }

    /// The waits that must end without a replay.
    pub(super) fn overdue(&self, now: Instant) -> Vec<(RoomKey, ConnKey, ReplayResult)> {
        let waits = self.rooms.iter().flat_map(|(name, room)| room.waits.iter().map(move |wait| (name, wait)));
        waits.filter_map(|(room, (key, wait))| wait.failure(now).map(|why| (room.clone(), *key, why))).collect()
    }

    /// The waits of a room whose replay may be sent.
    pub(super) fn due(&self, room: &RoomKey, now: Instant) -> impl Iterator<Item = (&ConnKey, &Wait)> {
        self.rooms.get(room).into_iter().flat_map(|room| &room.waits).filter(move |(_, wait)| wait.is_due(now))
    }

    /// The rooms that have a due wait and no read.
    pub(super) fn unread(&self, now: Instant) -> Vec<RoomKey> {
        let needs_read = |room: &Room| !room.is_reading && room.waits.values().any(|wait| wait.is_due(now));
        self.rooms.iter().filter(|(_, room)| needs_read(room)).map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn set_reading(&mut self, room: &RoomKey, is_reading: bool) {
        if let Some(room) = self.rooms.get_mut(room) {
            room.is_reading = is_reading;
        }
    }

    fn charge(&self, bytes: usize) -> Charge {
        self.bytes.set(self.bytes.get() + bytes);
        Charge { total: self.bytes.clone(), bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{runtime::clock, shard::socket_ref::Requester};

    fn joined(now: Instant) -> (ReplayWaits, RoomKey, ConnKey) {
        let (mut waits, room, socket) =
            (ReplayWaits::default(), RoomKey::new("/", "a"), Requester::Program.socket_ref());
        waits.begin(&room, socket.key, now);
        assert!(waits.note_join(&room, &socket).is_some());
        (waits, room, socket.key)
    }

    #[test]
    fn a_replay_is_due_250_ms_after_the_handlers_and_holds_a_live_event_for_3_s() {
        let start = clock::now();
        let ((mut waits, room, key), at) = (joined(start), |ms| start + Duration::from_millis(ms));
        assert!(waits.unread(at(4_999)).is_empty() && waits.overdue(at(4_999)).is_empty());
        assert_eq!(waits.overdue(at(5_000)), [(room.clone(), key, ReplayResult::SlowHandler)]);
        waits.note_settled(key, at(600));
        assert_eq!([849, 850].map(|ms| waits.unread(at(ms)).len()), [0, 1]);
        waits.withhold(&room, &[key], ByteString::new(), Message::of(&Bytes::new()), at(1_000));
        assert!(waits.overdue(at(3_999)).is_empty());
        assert_eq!(waits.overdue(at(4_000)), [(room, key, ReplayResult::Unavailable)]);
    }

    #[test]
    fn withheld_events_count_until_their_wait_ends() {
        let ((mut waits, room, key), frames) = (joined(clock::now()), Bytes::from(vec![0; 1 << 20]));
        for _ in 0..64 {
            assert!(!waits.is_full());
            waits.withhold(&room, &[key], ByteString::new(), Message::of(&frames), clock::now());
        }
        assert!(waits.is_full());
        drop(waits.take(&room, key));
        assert!(waits.is_empty() && waits.by_connection.is_empty() && waits.bytes.get() == 0);
    }
}

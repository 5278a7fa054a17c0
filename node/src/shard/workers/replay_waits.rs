//! The joins that wait for their replay, each with the live events of its room that must follow that replay.
//!
//! Invariants:
//! - A wait has every stored event that its socket would have received since the join, in order.
//! - A wait that has nothing to replay withholds nothing.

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
    config::Replay,
    formats::{
        conn_key::ConnKey,
        maps::{HashMap, OwnMap, OwnSet},
    },
    metrics::ReplayResult,
    shard::socket_ref::SocketRef,
};

/// The time after a socket's handlers in which its page can mount or clear the list that shows the events.
pub(super) const PAGE_DELAY: Duration = Duration::from_millis(250);
/// Once the handlers have finished, a live event waits at least this long for the replay to be read.
const WITHHELD_MAX: Duration = Duration::from_secs(3);
/// For at most so long after a join, a worker's events wait until it is known whether the room has old ones.
const PROBE_MAX: Duration = Duration::from_millis(250);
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

/// Whether a room has old events for a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Past {
    /// The first read since the join has not returned.
    Unknown,
    Some,
    /// That read found none. An event from before the join may still be on its way to the room's owner.
    None,
    /// As `None`, and a live event has been delivered, so no replay can precede it any more.
    Overtaken,
}

/// One connection's wait in one room.
pub(super) struct Wait {
    /// Absent until the join, which follows the worker's announcement.
    socket: Option<SocketRef>,
    past: Past,
    /// The client has reconnected, and its session's inherited positions narrow the replay.
    is_returning: bool,
    withheld: Vec<Rc<Withheld>>,
    /// Events from before the join that were stored after a live one. Like a replay, they wait for the handlers.
    late: Vec<Withheld>,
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

    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    pub(super) fn is_returning(&self) -> bool {
        self.is_returning
    }

    pub(super) fn late(&self) -> &[Withheld] {
        &self.late
    }

    pub(super) fn has_no_past(&self) -> bool {
        matches!(self.past, Past::None | Past::Overtaken)
    }

    fn is_probing(&self, now: Instant) -> bool {
        self.socket.is_some() && self.past == Past::Unknown && now < self.began + PROBE_MAX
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

    /// How the wait ends now without a read, if it does.
    fn result(&self, hold: Duration, now: Instant) -> Option<ReplayResult> {
        let most = if self.due.is_some() { hold.max(WITHHELD_MAX) } else { hold };
        let has_waited = self.withheld.first().is_some_and(|oldest| oldest.since + most <= now);
        let is_overdue = has_waited || self.began + Replay::WAIT_MAX <= now;
        match (self.has_no_past(), self.is_due(now)) {
            (true, true) => Some(ReplayResult::Sent),
            (false, true) => is_overdue.then_some(ReplayResult::Unavailable),
            (_, false) => is_overdue.then_some(ReplayResult::SlowHandler),
        }
    }

    /// Whether ending the wait without a replay costs the socket an event.
    pub(super) fn may_lose_events(&self) -> bool {
        !self.has_no_past() || !self.late.is_empty()
    }
}

#[derive(Default)]
struct Room {
    waits: OwnMap<ConnKey, Wait>,
    /// One read serves all waits that are due when its reply arrives.
    is_reading: bool,
    /// The connections that have joined since the last read, and whose past is unknown.
    unprobed: OwnSet<ConnKey>,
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
        let wait = Wait {
            socket: None,
            past: Past::Some,
            is_returning: false,
            withheld: Vec::new(),
            late: Vec::new(),
            began: now,
            due: None,
            _charge: self.charge(WAIT_BYTES),
        };
        if self.rooms.entry(room.clone()).or_default().waits.insert(key, wait).is_none() {
            self.by_connection.entry(key).or_default().push(room.clone());
        }
    }

    /// Returns the wait that was announced for this join, if there is one.
    pub(super) fn note_join(&mut self, room: &RoomKey, socket: &SocketRef, is_returning: bool) -> Option<&Wait> {
        let wait = self.rooms.get_mut(room)?.waits.get_mut(&socket.key).filter(|wait| wait.socket.is_none())?;
        (wait.socket, wait.is_returning) = (Some(socket.clone()), is_returning);
        Some(wait)
    }

    /// Lets the room's next read decide whether a connection has to wait at all.
    pub(super) fn probe(&mut self, room: &RoomKey, key: ConnKey) {
        if let Some(room) = self.rooms.get_mut(room)
            && let Some(wait) = room.waits.get_mut(&key)
        {
            wait.past = Past::Unknown;
            room.unprobed.insert(key);
        }
    }

    /// Takes the connections for which a read must decide that. They count as having a past until [`Self::open`].
    pub(super) fn take_unprobed(&mut self, room: &RoomKey) -> Vec<ConnKey> {
        let Some(Room { waits, unprobed, .. }) = self.rooms.get_mut(room) else { return Vec::new() };
        let mut keys = Vec::from_iter(unprobed.drain());
        keys.retain(|key| {
            let unknown = waits.get_mut(key).filter(|wait| wait.past == Past::Unknown);
            unknown.map(|wait| wait.past = Past::Some).is_some()
        });
        keys
    }

    /// Records that a connection has nothing to replay, and returns the events that have waited for that.
    pub(super) fn open(&mut self, room: &RoomKey, key: ConnKey) -> Vec<Rc<Withheld>> {
        let Some(wait) = self.get_mut(room, key) else { return Vec::new() };
        wait.past = if wait.withheld.is_empty() { Past::None } else { Past::Overtaken };
        std::mem::take(&mut wait.withheld)
    }

    /// Whether a worker's stored event to a room should wait for a read, so that it need not be withheld.
    pub(super) fn is_probing(&self, room: &RoomKey, now: Instant) -> bool {
        self.rooms.get(room).is_some_and(|Room { waits, unprobed, .. }| {
            unprobed.iter().filter_map(|key| waits.get(key)).any(|wait| wait.is_probing(now))
        })
    }

    /// Whether a connection's output should wait for a read, because it would overtake events that need not be withheld.
    pub(super) fn holds_output(&self, key: ConnKey, now: Instant) -> bool {
        let mut waits = self.by_connection.get(&key).into_iter().flatten().filter_map(|room| self.get(room, key));
        waits.any(|wait| !wait.withheld.is_empty() && wait.is_probing(now))
    }

    /// Takes a stored event from before a connection's join. Returns false if the connection has no wait.
    pub(super) fn note_late(&mut self, key: ConnKey, frame: &Frame, now: Instant) -> bool {
        let Some(past) = self.get(&frame.room, key).map(|wait| wait.past) else { return false };
        let late = (past == Past::Overtaken && !self.is_full())
            .then(|| self.keep(frame.id.clone(), Message::of_frame(frame), 0, now));
        if let Some(wait) = self.get_mut(&frame.room, key) {
            wait.late.extend(late);
            // Otherwise the replay will be read, and have the event.
            wait.past = if past == Past::Overtaken { past } else { Past::Some };
        }
        true
    }

    /// Records that the handlers which were running at a connection's joins have finished.
    pub(super) fn note_settled(&mut self, key: ConnKey, now: Instant) {
        for room in self.by_connection.get(&key).into_iter().flatten() {
            if let Some(wait) = self.rooms.get_mut(room).and_then(|room| room.waits.get_mut(&key)) {
                wait.due.get_or_insert(now + PAGE_DELAY);
            }
        }
    }

    /// Removes the connections that have nothing to replay from `keys`, because they are about to receive a live event.
    pub(super) fn pass(&mut self, room: &RoomKey, keys: &mut Vec<ConnKey>) {
        let Some(room) = self.rooms.get_mut(room) else { return };
        keys.retain(|key| {
            let open = room.waits.get_mut(key).filter(|wait| wait.has_no_past());
            open.map(|wait| wait.past = Past::Overtaken).is_none()
        });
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
        let (event, mut first) = (Rc::new(self.keep(id, message, keys.len(), now)), Vec::new());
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
        let Room { waits, unprobed, .. } = self.rooms.get_mut(room)?;
        unprobed.remove(&key);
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

    /// The waits that end without a read. `hold` is `replay.hold`.
    pub(super) fn ended(&self, hold: Duration, now: Instant) -> Vec<(RoomKey, ConnKey, ReplayResult)> {
        let waits = self.rooms.iter().flat_map(|(name, room)| room.waits.iter().map(move |wait| (name, wait)));
        waits.filter_map(|(room, (key, wait))| wait.result(hold, now).map(|why| (room.clone(), *key, why))).collect()
    }

    /// The waits of a room that have a replay, and may be sent it.
    pub(super) fn due(&self, room: &RoomKey, now: Instant) -> impl Iterator<Item = (&ConnKey, &Wait)> {
        self.rooms
            .get(room)
            .into_iter()
            .flat_map(|room| &room.waits)
            .filter(move |(_, wait)| wait.is_due(now) && !wait.has_no_past())
    }

    /// The rooms that have a due wait and no read.
    pub(super) fn unread(&self, now: Instant) -> Vec<RoomKey> {
        let needs_read = |room: &Room| !room.is_reading && room.waits.values().any(|wait| wait.is_due(now));
        self.rooms.iter().filter(|(_, room)| needs_read(room)).map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn is_reading(&self, room: &RoomKey) -> bool {
        self.rooms.get(room).is_some_and(|room| room.is_reading)
    }

    pub(super) fn set_reading(&mut self, room: &RoomKey, is_reading: bool) {
        if let Some(room) = self.rooms.get_mut(room) {
            room.is_reading = is_reading;
        }
    }

    fn get_mut(&mut self, room: &RoomKey, key: ConnKey) -> Option<&mut Wait> {
        self.rooms.get_mut(room)?.waits.get_mut(&key)
    }

    /// An event for this many waits.
    fn keep(&self, id: ByteString, message: Message<'_>, waits: usize, now: Instant) -> Withheld {
        let Message { frames, stored, source, .. } = message;
        let _charge = self.charge(size_of::<Withheld>() + frames.len() + waits * size_of::<Rc<Withheld>>());
        Withheld { id, frames: frames.clone(), position: stored.map(|(_, at)| at), source, since: now, _charge }
    }

    fn charge(&self, bytes: usize) -> Charge {
        self.bytes.set(self.bytes.get() + bytes);
        Charge { total: self.bytes.clone(), bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{formats::envelope::tests::frame_of, runtime::clock, shard::socket_ref::Requester};

    const HOLD: Duration = Duration::from_secs(3);

    fn joined(now: Instant) -> (ReplayWaits, RoomKey, ConnKey) {
        let (mut waits, room, socket) =
            (ReplayWaits::default(), RoomKey::new("/", "a"), Requester::Program.socket_ref());
        waits.begin(&room, socket.key, now);
        assert!(waits.note_join(&room, &socket, false).is_some());
        (waits, room, socket.key)
    }

    #[test]
    fn a_replay_is_due_250_ms_after_the_handlers_and_holds_a_live_event_for_3_s() {
        let start = clock::now();
        let ((mut waits, room, key), at) = (joined(start), |ms| start + Duration::from_millis(ms));
        assert!(waits.unread(at(4_999)).is_empty() && waits.ended(HOLD, at(4_999)).is_empty());
        assert_eq!(waits.ended(HOLD, at(5_000)), [(room.clone(), key, ReplayResult::SlowHandler)]);
        waits.note_settled(key, at(600));
        assert_eq!([849, 850].map(|ms| waits.unread(at(ms)).len()), [0, 1]);
        waits.withhold(&room, &[key], ByteString::new(), Message::of(&Bytes::new()), at(1_000));
        assert!(waits.ended(HOLD, at(3_999)).is_empty());
        assert_eq!(waits.ended(HOLD, at(4_000)), [(room, key, ReplayResult::Unavailable)]);
    }

    #[test]
    fn a_short_hold_applies_only_while_the_handlers_run() {
        let start = clock::now();
        let ((mut waits, room, key), at) = (joined(start), |ms| start + Duration::from_millis(ms));
        let hold = Duration::from_millis(100);
        waits.withhold(&room, &[key], ByteString::new(), Message::of(&Bytes::new()), at(20));
        assert_eq!([119, 120].map(|ms| waits.ended(hold, at(ms)).len()), [0, 1]);
        waits.note_settled(key, at(110));
        assert_eq!([3_019, 3_020].map(|ms| waits.ended(hold, at(ms)).len()), [0, 1]);
    }

    #[test]
    fn events_wait_for_the_first_read_for_at_most_250_ms_and_a_join_alone_holds_no_output() {
        let start = clock::now();
        let ((mut waits, room, key), at) = (joined(start), |ms| start + Duration::from_millis(ms));
        waits.probe(&room, key);
        assert!(
            waits.is_probing(&room, at(249)) && !waits.is_probing(&room, at(250)) && !waits.holds_output(key, start)
        );
        waits.withhold(&room, &[key], ByteString::new(), Message::of(&Bytes::new()), start);
        assert!(waits.holds_output(key, at(249)) && !waits.holds_output(key, at(250)));
        assert_eq!(waits.take_unprobed(&room), [key]);
        assert!(!waits.is_probing(&room, start) && !waits.holds_output(key, start));
        assert_eq!(waits.open(&room, key).len(), 1);
    }

    #[test]
    fn an_event_from_before_the_join_waits_for_the_handlers_although_the_room_seemed_empty() {
        for has_live_event in [false, true] {
            let start = clock::now();
            let ((mut waits, room, key), due) = (joined(start), start + PAGE_DELAY);
            waits.open(&room, key);
            let mut keys = Vec::from_iter(has_live_event.then_some(key));
            waits.pass(&room, &mut keys);
            assert!(keys.is_empty() && !waits.get(&room, key).unwrap().may_lose_events());
            assert!(waits.note_late(key, &Frame { room: room.clone(), ..frame_of("/", 1, "old".into()) }, start));
            assert!(waits.ended(HOLD, due).is_empty() && waits.get(&room, key).unwrap().may_lose_events());
            waits.note_settled(key, start);
            let (late, read) = (waits.get(&room, key).unwrap().late().len(), waits.due(&room, due).count());
            assert_eq!((late, waits.ended(HOLD, due).len(), read), if has_live_event { (1, 1, 0) } else { (0, 0, 1) });
        }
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

//! The joins that wait for a replay, and the live events that are withheld from them until that replay has been sent.
//!
//! Invariants:
//! - A pending replay withholds, in order, every stored event that its socket would have received since the join.
//! - After the first of those events, it also withholds the room's broadcasts that are not stored.
//! - Nothing is withheld from a socket that is known to have nothing to replay.

use std::{
    collections::BTreeSet,
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{Position, StoreFaults},
    wire::message::Frame,
};

use super::{
    JoinWaits, Room, Wait,
    budget::{Budget, Charge},
    values::Names,
};
use crate::{
    config::Replay,
    formats::{conn_key::ConnKey, maps::OwnSet},
    metrics::ReplayResult,
    shard::{socket_ref::SocketRef, workers::delivery::Message},
};

/// How long a live event may be withheld from a new member whose handlers have finished, while its replay is still
/// being read. `replay.hold` applies instead if it is longer.
const WITHHELD_MAX: Duration = Duration::from_secs(3);
/// While a store fails, how long a read for a replay may delay a live event.
const READ_MAX_IN_FAULT: Duration = Duration::from_millis(250);
/// After a join, a worker's events to the room wait at most this long for the history read that shows whether the new
/// member has anything to replay.
const PROBE_MAX: Duration = Duration::from_millis(250);
/// The bytes that one pending replay counts towards the [`Budget`], for its state, its table entries and its read.
const WAIT_BYTES: usize = 1 << 10;

/// A live event that is withheld from new members until their replay has been sent. All of them share one copy.
pub(crate) struct Withheld {
    /// The id of the event's copy in the room's history, or empty.
    id: ByteString,
    frames: Bytes,
    volatile: bool,
    position: Option<Position>,
    source: Option<(u64, u64)>,
    /// Whether the event is withheld for the replays of more than one room.
    is_in_several: bool,
    since: Instant,
    _charge: Charge,
}

impl Withheld {
    pub(crate) fn precedes(&self, frame: &Frame) -> bool {
        self.position.is_some_and(|at| at.lineage == frame.lineage && at.n < frame.n)
    }

    pub(crate) fn message<'a>(&'a self, room: &'a RoomKey) -> Message<'a> {
        let stored = self.position.map(|at| (room, at));
        Message { frames: &self.frames, volatile: self.volatile, stored, source: self.source }
    }
}

/// Whether a room has old events for a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Past {
    /// The first read of the room's history since the join has not returned yet.
    Unknown,
    Some,
    /// The room's history had no old events when it was read. An event sent before the join may still be stored later.
    None,
    /// The room's history had no old events, and the socket has since received a live event. It is therefore too late
    /// to replay anything in order.
    Overtaken,
}

/// The replay that one connection awaits in one room.
pub(crate) struct PendingReplay {
    past: Past,
    /// Whether the client has reconnected. If so, the replay omits the events that its previous recovery token covers.
    is_returning: bool,
    withheld: Vec<Rc<Withheld>>,
    /// The names in `replay.retain` that an event in `withheld` has.
    retained: Names,
    /// Events that were sent before the join, but stored only after the socket had received a live event. They are
    /// delivered out of order, once the socket's handlers have finished.
    late: Vec<Withheld>,
    _charge: Charge,
}

impl PendingReplay {
    pub(super) fn new(budget: &Budget) -> PendingReplay {
        let _charge = budget.charge(WAIT_BYTES);
        let (withheld, late) = (Vec::new(), Vec::new());
        PendingReplay { past: Past::Some, is_returning: false, withheld, retained: 0, late, _charge }
    }

    pub(crate) fn withheld(&self) -> &[Rc<Withheld>] {
        &self.withheld
    }

    pub(crate) fn is_returning(&self) -> bool {
        self.is_returning
    }

    pub(crate) fn late(&self) -> &[Withheld] {
        &self.late
    }

    pub(crate) fn has_no_past(&self) -> bool {
        matches!(self.past, Past::None | Past::Overtaken)
    }

    /// Returns a test for whether a stored message is among the withheld events.
    pub(crate) fn withholds(&self) -> impl Fn(&Frame) -> bool {
        let (mut ids, mut offsets) = (BTreeSet::new(), BTreeSet::new());
        for event in &self.withheld {
            ids.extend(Some(&event.id).filter(|id| !id.is_empty()));
            offsets.extend(event.position.map(|at| (at.lineage, at.n)));
        }
        move |frame| ids.contains(&frame.id) || offsets.contains(&(frame.lineage, frame.n))
    }

    /// Whether the socket may miss an old event if this replay is cancelled.
    pub(crate) fn may_lose_events(&self) -> bool {
        !self.has_no_past() || !self.late.is_empty()
    }
}

impl Wait {
    /// The socket and its pending replay. `None` before the socket has joined, and after the replay has ended.
    fn joined(&self) -> Option<(&SocketRef, &PendingReplay)> {
        self.socket.as_ref().zip(self.replay.as_ref())
    }

    fn is_probing(&self, now: Instant) -> bool {
        self.joined().is_some_and(|(_, replay)| replay.past == Past::Unknown) && now < self.began + PROBE_MAX
    }

    /// Decides whether a pending replay ends now without a history read, because it has timed out or has nothing to
    /// send. Returns its result, or `None` if it keeps waiting. `hold` is the setting `replay.hold`.
    fn replay_result(&self, hold: Duration, faults: StoreFaults, now: Instant) -> Option<ReplayResult> {
        let replay = self.replay.as_ref()?;
        let most = if self.due.is_some() { hold.max(WITHHELD_MAX) } else { hold };
        let has_waited = replay.withheld.first().is_some_and(|oldest| oldest.since + most <= now);
        let blocks_in_fault = faults != StoreFaults::None
            && !replay.withheld.is_empty()
            && self.due.is_some_and(|due| due + READ_MAX_IN_FAULT <= now);
        let is_overdue = has_waited || blocks_in_fault || self.began + Replay::WAIT_MAX <= now;
        match (replay.has_no_past(), self.is_due(now)) {
            (true, true) => Some(ReplayResult::Sent),
            (false, true) => is_overdue.then_some(ReplayResult::Unavailable),
            (_, false) => is_overdue.then_some(ReplayResult::SlowHandler),
        }
    }
}

/// What the pending replays of one room share.
#[derive(Default)]
pub(super) struct RoomReplays {
    count: usize,
    /// Whether a read of the room's history is in flight. One read serves all replays that are due when it returns.
    is_reading: bool,
    /// The connections that have joined since the last history read. The next read shows whether they have anything to
    /// replay.
    unprobed: OwnSet<ConnKey>,
}

impl RoomReplays {
    pub(super) fn add(&mut self) {
        self.count += 1;
    }

    fn remove(&mut self, key: ConnKey) {
        self.unprobed.remove(&key);
        self.count -= 1;
        self.is_reading &= self.count > 0;
    }
}

impl JoinWaits {
    pub(crate) fn is_full(&self) -> bool {
        self.budget.is_full()
    }

    pub(crate) fn has_replays(&self, room: &RoomKey) -> bool {
        self.rooms.get(room).is_some_and(|room| room.replays.count > 0)
    }

    pub(crate) fn replay(&self, room: &RoomKey, key: ConnKey) -> Option<&PendingReplay> {
        self.get(room, key)?.replay.as_ref()
    }

    /// The socket that awaits a replay of `room` on this connection, with that replay. `None` until the socket has
    /// joined.
    pub(crate) fn joined(&self, room: &RoomKey, key: ConnKey) -> Option<(&SocketRef, &PendingReplay)> {
        self.get(room, key)?.joined()
    }

    /// The members of a room that wait for a replay.
    pub(crate) fn awaiting_replay(&self, room: &RoomKey) -> impl Iterator<Item = &SocketRef> {
        let waits = self.rooms.get(room).into_iter().flat_map(|room| room.waits.values());
        waits.filter_map(Wait::joined).map(|(socket, _)| socket)
    }

    /// The connections from which live events of `room` are being withheld until their replay has been sent. Further
    /// broadcasts to the room must queue behind those events.
    pub(crate) fn held_back(&self, room: &RoomKey) -> impl Iterator<Item = ConnKey> {
        let waits = self.rooms.get(room).filter(|room| room.replays.count > 0).into_iter().flat_map(|room| &room.waits);
        waits.filter(|(_, wait)| wait.joined().is_some_and(|(_, it)| !it.withheld.is_empty())).map(|(key, _)| *key)
    }

    /// Records that a socket has joined `room`. Returns its pending replay, if the worker has announced one for this
    /// join.
    pub(crate) fn note_join(
        &mut self,
        room: &RoomKey,
        socket: &SocketRef,
        is_returning: bool,
    ) -> Option<&PendingReplay> {
        let wait = self.get_mut(room, socket.key).filter(|wait| wait.socket.is_none())?;
        let replay = wait.replay.as_mut()?;
        (wait.socket, replay.is_returning) = (Some(socket.clone()), is_returning);
        Some(replay)
    }

    /// Marks a new member so that the next read of the room's history decides whether it has anything to replay.
    pub(crate) fn probe(&mut self, room: &RoomKey, key: ConnKey) {
        if let Some(room) = self.rooms.get_mut(room)
            && let Some(replay) = room.waits.get_mut(&key).and_then(|wait| wait.replay.as_mut())
        {
            replay.past = Past::Unknown;
            room.replays.unprobed.insert(key);
        }
    }

    /// Takes the new members of `room` that are waiting to learn from a history read whether they have anything to
    /// replay. Each is then assumed to have old events, unless the caller reports otherwise with [`Self::open`].
    pub(crate) fn take_unprobed(&mut self, room: &RoomKey) -> Vec<ConnKey> {
        let mut keys = Vec::from_iter(self.rooms.get_mut(room).into_iter().flat_map(|it| it.replays.unprobed.drain()));
        keys.retain(|key| {
            let unknown = self.replay_mut(room, *key).filter(|replay| replay.past == Past::Unknown);
            unknown.map(|replay| replay.past = Past::Some).is_some()
        });
        keys
    }

    /// Records that a connection has nothing to replay in `room`, and returns the live events withheld from it so far.
    pub(crate) fn open(&mut self, room: &RoomKey, key: ConnKey) -> Vec<Rc<Withheld>> {
        let Some(replay) = self.replay_mut(room, key) else { return Vec::new() };
        replay.past = if replay.withheld.is_empty() { Past::None } else { Past::Overtaken };
        replay.retained = 0;
        std::mem::take(&mut replay.withheld)
    }

    /// Whether a history read is still finding out if a new member of `room` has anything to replay. A worker's next
    /// stored event waits for the result: it goes directly to a member without a replay, and is withheld from others.
    pub(crate) fn is_probing(&self, room: &RoomKey, now: Instant) -> bool {
        self.rooms.get(room).is_some_and(|Room { waits, replays, .. }| {
            replays.unprobed.iter().filter_map(|key| waits.get(key)).any(|wait| wait.is_probing(now))
        })
    }

    /// Whether packets sent directly to a connection must wait for a pending history read. If the read finds nothing to
    /// replay, the live events withheld so far are sent at once, and later packets must not overtake them.
    pub(crate) fn holds_output(&self, key: ConnKey, now: Instant) -> bool {
        let rooms = self.by_connection.get(&key).filter(|_| self.budget.used() > 0);
        let mut waits = rooms.into_iter().flatten().filter_map(|room| self.get(room, key));
        waits.any(|wait| wait.is_probing(now) && wait.replay.as_ref().is_some_and(|it| !it.withheld.is_empty()))
    }

    /// Records an event from before a connection's join that was stored only afterwards, so that it is sent with the
    /// replay. Returns false if the connection awaits no replay.
    pub(crate) fn note_late(&mut self, key: ConnKey, frame: &Frame, now: Instant) -> bool {
        let Some(past) = self.replay(&frame.room, key).map(|replay| replay.past) else { return false };
        let late = (past == Past::Overtaken && !self.is_full())
            .then(|| self.keep(frame.id.clone(), Message::of_frame(frame), 0, now));
        if let Some(replay) = self.replay_mut(&frame.room, key) {
            replay.late.extend(late);
            // Unless a live event has been delivered, the replay is still to be read, and will include this event.
            replay.past = if past == Past::Overtaken { past } else { Past::Some };
        }
        true
    }

    /// Narrows `keys` to the connections from which a live event must be withheld until their replay. The others have
    /// nothing to replay, and are marked as having received a live event.
    pub(crate) fn pass(&mut self, room: &RoomKey, keys: &mut Vec<ConnKey>) {
        keys.retain(|key| {
            let open = self.replay_mut(room, *key).filter(|replay| replay.has_no_past());
            open.map(|replay| replay.past = Past::Overtaken).is_none()
        });
    }

    /// Withholds a live event from the connections `keys` until their replay of `room`. Returns the sockets for which
    /// it is the first withheld event.
    pub(crate) fn withhold(
        &mut self,
        room: &RoomKey,
        keys: &[ConnKey],
        id: ByteString,
        message: Message<'_>,
        now: Instant,
    ) -> Vec<SocketRef> {
        let event = Rc::new(self.keep(id, message, keys.len(), now));
        self.add(room, keys, &event, 0)
    }

    /// Queues a broadcast behind the events that are already withheld from the connections in `waiting`, listed by
    /// room. `name` is the index of its event name in `replay.retain`.
    pub(crate) fn hold_back(
        &mut self,
        waiting: &[(RoomKey, Vec<ConnKey>)],
        message: Message<'_>,
        name: Option<usize>,
        now: Instant,
    ) {
        let event = self.keep(ByteString::new(), message, waiting.iter().map(|(_, keys)| keys.len()).sum(), now);
        let event = Rc::new(Withheld { is_in_several: waiting.len() > 1, ..event });
        for (room, keys) in waiting {
            self.add(room, keys, &event, name.map_or(0, |name| 1 << name));
        }
    }

    /// The rooms whose pending replays withhold an event from a connection that has this index in `replay.retain`.
    pub(crate) fn withholding(&self, key: ConnKey, name: usize) -> impl Iterator<Item = &RoomKey> {
        let rooms = self.by_connection.get(&key).into_iter().flatten();
        rooms.filter(move |room| self.replay(room, key).is_some_and(|replay| replay.retained & 1 << name != 0))
    }

    /// Whether a live event must still be withheld from a connection. A broadcast to several rooms is sent only after
    /// the connection's replays of all those rooms.
    pub(crate) fn still_holds_back(&self, key: ConnKey, event: &Rc<Withheld>) -> bool {
        let rooms = self.by_connection.get(&key).filter(|_| event.is_in_several).into_iter().flatten();
        let mut withheld = rooms.filter_map(|room| self.replay(room, key)).flat_map(PendingReplay::withheld);
        withheld.any(|other| Rc::ptr_eq(other, event))
    }

    fn add(&mut self, room: &RoomKey, keys: &[ConnKey], event: &Rc<Withheld>, retained: Names) -> Vec<SocketRef> {
        let mut first = Vec::new();
        let Some(room) = self.rooms.get_mut(room) else { return first };
        for key in keys {
            if let Some(Wait { socket, replay: Some(replay), .. }) = room.waits.get_mut(key) {
                first.extend(socket.as_ref().filter(|_| replay.withheld.is_empty()).cloned());
                replay.withheld.push(event.clone());
                replay.retained |= retained;
            }
        }
        first
    }

    /// Removes a connection's pending replay of `room`. Returns the socket and the replay, if the socket had joined.
    pub(crate) fn take_replay(&mut self, room: &RoomKey, key: ConnKey) -> Option<(SocketRef, PendingReplay)> {
        let Room { waits, replays, .. } = self.rooms.get_mut(room)?;
        let wait = waits.get_mut(&key)?;
        let (replay, socket) = (wait.replay.take()?, wait.socket.clone());
        replays.remove(key);
        self.remove_if_ended(room, key);
        Some((socket?, replay))
    }

    /// The pending replays that have timed out or have nothing to send, each with its result. `hold` is `replay.hold`.
    pub(crate) fn ended_replays(&self, hold: Duration, now: Instant) -> Vec<(RoomKey, ConnKey, ReplayResult)> {
        let result = |wait: &Wait| wait.replay_result(hold, self.store_faults, now);
        self.iter().filter_map(|(room, key, wait)| result(wait).map(|result| (room.clone(), key, result))).collect()
    }

    /// The connections in a room whose handlers have finished and that may have old events to receive, with their
    /// replays.
    pub(crate) fn due(&self, room: &RoomKey, now: Instant) -> impl Iterator<Item = (ConnKey, &PendingReplay)> {
        let waits = self.rooms.get(room).into_iter().flat_map(|room| &room.waits);
        let due = waits.filter(move |(_, wait)| wait.is_due(now));
        due.filter_map(|(key, wait)| Some((*key, wait.replay.as_ref().filter(|replay| !replay.has_no_past())?)))
    }

    /// The rooms whose history must be read now: a member is ready for its replay, and no read is in flight.
    pub(crate) fn unread(&self, now: Instant) -> Vec<RoomKey> {
        let is_due = |wait: &Wait| wait.replay.is_some() && wait.is_due(now);
        let needs_read = |room: &Room| !room.replays.is_reading && room.waits.values().any(is_due);
        self.rooms.iter().filter(|(_, room)| needs_read(room)).map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn is_reading(&self, room: &RoomKey) -> bool {
        self.rooms.get(room).is_some_and(|room| room.replays.is_reading)
    }

    pub(crate) fn set_reading(&mut self, room: &RoomKey, is_reading: bool) {
        if let Some(Room { replays, .. }) = self.rooms.get_mut(room) {
            replays.is_reading = is_reading && replays.count > 0;
        }
    }

    fn replay_mut(&mut self, room: &RoomKey, key: ConnKey) -> Option<&mut PendingReplay> {
        self.get_mut(room, key)?.replay.as_mut()
    }

    /// Creates a withheld event, and counts its memory towards the [`Budget`]. `waits` is the number of pending
    /// replays that will share it.
    fn keep(&self, id: ByteString, message: Message<'_>, waits: usize, now: Instant) -> Withheld {
        let Message { frames, volatile, stored, source } = message;
        let _charge = self.budget.charge(size_of::<Withheld>() + frames.len() + waits * size_of::<Rc<Withheld>>());
        Withheld {
            id,
            frames: frames.clone(),
            volatile,
            position: stored.map(|(_, at)| at),
            source,
            is_in_several: false,
            since: now,
            _charge,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::PAGE_DELAY, *};
    use crate::{formats::envelope::tests::frame_of, runtime::clock, shard::socket_ref::Requester};

    const HOLD: Duration = Duration::from_secs(3);

    fn joined(now: Instant) -> (JoinWaits, RoomKey, ConnKey) {
        let (mut waits, room, socket) = (JoinWaits::default(), RoomKey::new("/", "a"), Requester::Program.socket_ref());
        waits.begin(&room, socket.key, Duration::ZERO, now);
        assert!(waits.note_join(&room, &socket, false).is_some());
        (waits, room, socket.key)
    }

    #[test]
    fn a_replay_is_due_250_ms_after_the_handlers_and_withholds_a_live_event_for_at_most_3_s() {
        let start = clock::now();
        let ((mut waits, room, key), at) = (joined(start), |ms| start + Duration::from_millis(ms));
        assert!(waits.unread(at(4_999)).is_empty() && waits.ended_replays(HOLD, at(4_999)).is_empty());
        assert_eq!(waits.ended_replays(HOLD, at(5_000)), [(room.clone(), key, ReplayResult::SlowHandler)]);
        waits.note_settled(key, at(600));
        assert_eq!([849, 850].map(|ms| waits.unread(at(ms)).len()), [0, 1]);
        waits.withhold(&room, &[key], ByteString::new(), Message::of(&Bytes::new()), at(1_000));
        assert!(waits.ended_replays(HOLD, at(3_999)).is_empty());
        assert_eq!(waits.ended_replays(HOLD, at(4_000)), [(room, key, ReplayResult::Unavailable)]);
    }

    #[test]
    fn a_short_replay_hold_setting_applies_only_while_the_handlers_run() {
        let start = clock::now();
        let ((mut waits, room, key), at) = (joined(start), |ms| start + Duration::from_millis(ms));
        let hold = Duration::from_millis(100);
        waits.withhold(&room, &[key], ByteString::new(), Message::of(&Bytes::new()), at(20));
        assert_eq!([119, 120].map(|ms| waits.ended_replays(hold, at(ms)).len()), [0, 1]);
        waits.note_settled(key, at(110));
        assert_eq!([3_019, 3_020].map(|ms| waits.ended_replays(hold, at(ms)).len()), [0, 1]);
        waits.set_store_faults(StoreFaults::Some);
        assert_eq!(
            [609, 610].map(|ms| waits.ended_replays(hold, at(ms)).len()),
            [0, 1],
            "a failing store ends it sooner"
        );
    }

    #[test]
    fn output_waits_at_most_250_ms_for_the_first_history_read_and_only_behind_a_withheld_event() {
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
            assert!(keys.is_empty() && !waits.replay(&room, key).unwrap().may_lose_events());
            assert!(waits.note_late(key, &Frame { room: room.clone(), ..frame_of("/", 1, "old".into()) }, start));
            assert!(waits.ended_replays(HOLD, due).is_empty() && waits.replay(&room, key).unwrap().may_lose_events());
            waits.note_settled(key, start);
            let (late, read) = (waits.replay(&room, key).unwrap().late().len(), waits.due(&room, due).count());
            assert_eq!(
                (late, waits.ended_replays(HOLD, due).len(), read),
                if has_live_event { (1, 1, 0) } else { (0, 0, 1) }
            );
        }
    }

    #[test]
    fn withheld_events_count_towards_the_memory_limit_until_their_replay_ends() {
        let ((mut waits, room, key), frames) = (joined(clock::now()), Bytes::from(vec![0; 1 << 20]));
        for _ in 0..64 {
            assert!(!waits.is_full());
            waits.withhold(&room, &[key], ByteString::new(), Message::of(&frames), clock::now());
        }
        assert!(waits.is_full());
        drop(waits.take_replay(&room, key));
        assert!(waits.is_empty() && waits.by_connection.is_empty() && waits.budget.used() == 0);
    }
}

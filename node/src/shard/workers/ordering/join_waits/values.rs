//! The joins that wait for their room's *values*, and the reads that fetch those. A value is the room's latest event of
//! one name in `replay.retain`.
//!
//! Invariants:
//! - A join awaits each event name until its socket is sent an event of that name in the room, live or stored.
//! - A join gets only retained events that were read after the socket's handlers had finished.
//! - A connection's joins stop waiting together, so that the retained events of all its rooms arrive oldest first. A
//!   timeout or a lack of memory can break that order.

use std::{
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::room::RoomKey;

use super::{JoinWaits, Wait, budget::Charge};
use crate::{config::Replay, formats::conn_key::ConnKey, metrics::ReplayResult, shard::socket_ref::SocketRef};

/// The delay before a retained event is read again, after a read that failed or may have been outdated.
const RETRY: Duration = Duration::from_millis(100);
/// How long after a join a failed read of a retained event is retried. It is longer than a failover takes.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The longest time for which a retained event is held until those of the connection's other rooms have been read, so
/// that all can be sent oldest first.
const ORDER_MAX: Duration = Duration::from_secs(1);
/// The most joins that may await retained events on one shard.
const WAITS_MAX: usize = 1 << 17;
/// While this many reads of retained events are in flight, a shard starts none for further rooms.
const READS_MAX: usize = 256;

/// A bit set of event names. Bit `i` stands for the name at index `i` of `replay.retain`.
pub(crate) type Names = u64;

impl Wait {
    /// Decides whether this join stops waiting for retained events now. Returns its result, or `None` if it keeps
    /// waiting. `is_complete` means that the connection has the retained events of all its rooms.
    fn values_result(&self, is_complete: bool, now: Instant) -> Option<ReplayResult> {
        match (self.lacking?, self.due) {
            (0, _) => (is_complete || self.began + TIMEOUT <= now).then_some(ReplayResult::Sent),
            (_, None) => (self.began + Replay::WAIT_MAX <= now).then_some(ReplayResult::SlowHandler),
            (_, Some(_)) => (self.began + TIMEOUT <= now).then_some(ReplayResult::Unavailable),
        }
    }
}

/// An event whose name is in `replay.retain`.
pub(crate) struct Value {
    /// The index of the event's name in `replay.retain`.
    pub(crate) name: usize,
    pub(crate) time_us: u64,
    pub(crate) payload: Bytes,
    pub(crate) except: Vec<ByteString>,
    _charge: Option<Charge>,
}

impl Value {
    pub(crate) fn new(name: usize, time_us: u64, payload: Bytes, except: Vec<ByteString>) -> Value {
        Value { name, time_us, payload, except, _charge: None }
    }
}

/// A room's latest event of one name in `replay.retain`, as kept for one joining socket.
#[derive(Clone)]
pub(crate) struct Found {
    pub(crate) value: Rc<Value>,
    /// Whether the socket has already received this event. It is then sent again only after an older event of the same
    /// name from another room, so that the client ends up with the newest.
    pub(crate) is_sent: bool,
    since: Instant,
}

/// One batch of reads of a room's retained events, with one read for each event name.
struct Round {
    began: Instant,
    pending: Names,
    /// The event names whose latest event has been read, or is known not to exist.
    resolved: Names,
    values: Vec<Rc<Value>>,
}

/// The state of reading one room's retained events, which all joins that await them share.
#[derive(Default)]
pub(super) struct RoomValues {
    round: Option<Round>,
    not_before: Option<Instant>,
}

impl RoomValues {
    pub(super) fn is_reading(&self) -> bool {
        self.round.is_some()
    }

    fn may_read(&self, now: Instant) -> bool {
        !self.is_reading() && self.not_before.is_none_or(|at| at <= now)
    }
}

/// A shard's numbers of joins that await retained events and of reads in flight, for `WAITS_MAX` and `READS_MAX`.
#[derive(Default)]
pub(super) struct ValueCounts {
    waits: usize,
    reads: usize,
}

/// A pending read of the retained event of one room and name. `log` is the hidden room that stores it.
pub(crate) struct ValueRead {
    pub(crate) room: RoomKey,
    /// The index of the event's name in `replay.retain`.
    pub(crate) name: usize,
    pub(crate) log: RoomKey,
}

/// The result of reading a room's retained event of one name.
pub(crate) enum Read {
    Final(Option<Value>),
    /// The read must be repeated, because it failed or an event of that name is still in transit.
    Again,
}

/// The retained events of one connection's rooms, oldest first, each with its socket and room.
pub(crate) type Delivery = Vec<(SocketRef, RoomKey, Found)>;

impl JoinWaits {
    pub(crate) fn has_values(&self) -> bool {
        self.values.waits > 0
    }

    /// Records that a joining socket awaits the room's latest event for each name in `replay.retain`. `names` is the
    /// length of that list. Returns false if `WAITS_MAX` joins already wait on this shard.
    pub(crate) fn await_values(&mut self, room: &RoomKey, key: ConnKey, names: usize) -> bool {
        if self.values.waits >= WAITS_MAX {
            return false;
        }
        let lacking = (0..names).fold(0, |all, name| all | 1 << name);
        if self.get_mut(room, key).is_some_and(|wait| wait.lacking.replace(lacking).is_none()) {
            self.values.waits += 1;
        }
        true
    }

    /// Stops a connection from awaiting a room's retained events. Returns whether it was awaiting them.
    pub(crate) fn end_values(&mut self, room: &RoomKey, key: ConnKey) -> bool {
        let was_waiting = self.get_mut(room, key).is_some_and(|wait| {
            wait.found = Vec::new();
            wait.lacking.take().is_some()
        });
        if was_waiting {
            self.values.waits -= 1;
            self.remove_if_ended(room, key);
        }
        was_waiting
    }

    /// Records a live event with a name in `replay.retain`, so that the room's new members no longer await the stored
    /// one. Skips the connections that `is_excluded` selects, because they do not receive the event.
    pub(crate) fn note_live(
        &mut self,
        room: &RoomKey,
        event: Value,
        is_excluded: impl Fn(&ConnKey) -> bool,
        now: Instant,
    ) {
        let (name, is_full, value) = (event.name, self.is_full(), self.share(event));
        let waits = self.rooms.get_mut(room).into_iter().flat_map(|room| &mut room.waits);
        for (_, wait) in waits.filter(|(key, _)| !is_excluded(key)) {
            let Some(lacking) = &mut wait.lacking else { continue };
            *lacking &= !(1 << name);
            wait.found.retain(|found| found.value.name != name);
            wait.found.extend((!is_full).then(|| Found { value: value.clone(), is_sent: true, since: now }));
        }
    }

    /// Takes the retained events that are ready to be sent, grouped by connection. Also returns the result of each join
    /// that stops waiting, because it lacks nothing more or has timed out.
    pub(crate) fn take_values(&mut self, now: Instant) -> (Vec<Delivery>, Vec<ReplayResult>) {
        let (mut due, mut ended) = (Vec::new(), Vec::new());
        for (key, rooms) in self.by_connection.iter().filter(|_| self.has_values()) {
            let waits = rooms.iter().filter_map(|room| Some((room, self.get(room, *key)?)));
            let is_complete = waits.clone().all(|(_, wait)| wait.lacking.is_none_or(|lacking| lacking == 0));
            let before = ended.len();
            let results = waits.clone().filter_map(|(room, wait)| Some((room, wait.values_result(is_complete, now)?)));
            ended.extend(results.map(|(room, result)| (room.clone(), *key, result)));
            let cannot_wait = ended.len() > before || self.is_full();
            let mut unsent = waits.flat_map(|(_, wait)| &wait.found).filter(|found| !found.is_sent);
            due.extend(unsent.any(|found| cannot_wait || found.since + ORDER_MAX <= now).then_some(*key));
        }
        let deliveries = due.into_iter().map(|key| self.take_found(key)).collect();
        ended.iter().for_each(|(room, key, _)| _ = self.end_values(room, *key));
        (deliveries, ended.into_iter().map(|(.., result)| result).collect())
    }

    fn take_found(&mut self, key: ConnKey) -> Delivery {
        let (mut delivery, is_full) = (Delivery::new(), self.is_full());
        for room in self.rooms_of(key) {
            let Some(Wait { socket: Some(socket), found, .. }) = self.get_mut(&room, key) else { continue };
            delivery.extend(found.iter().map(|found| (socket.clone(), room.clone(), found.clone())));
            found.retain(|_| !is_full);
            found.iter_mut().for_each(|found| found.is_sent = true);
        }
        delivery.sort_by_key(|(_, _, found)| (found.value.time_us, found.value.name, !found.is_sent));
        delivery
    }

    fn share(&self, value: Value) -> Rc<Value> {
        Rc::new(Value { _charge: Some(self.budget.charge(size_of::<Value>() + value.payload.len())), ..value })
    }

    /// Starts reading the retained events of each room that has a new member ready for them, unless `may_read` rejects
    /// the room. Returns the event names that the caller must read from the store for each room.
    pub(crate) fn begin_rounds(&mut self, may_read: impl Fn(&RoomKey) -> bool, now: Instant) -> Vec<(RoomKey, Names)> {
        let mut reads = Vec::new();
        for (name, room) in self.rooms.iter_mut().filter(|(name, room)| room.values.may_read(now) && may_read(name)) {
            if self.values.reads >= READS_MAX {
                break;
            }
            let due = room.waits.values().filter(|wait| wait.is_due(now));
            let pending = due.filter_map(|wait| wait.lacking).fold(0, |all, lacking| all | lacking);
            if pending != 0 {
                room.values.round = Some(Round { began: now, pending, resolved: 0, values: Vec::new() });
                self.values.reads += pending.count_ones() as usize;
                reads.push((name.clone(), pending));
            }
        }
        reads
    }

    /// Records the result of reading one retained event of the room `key`. After the last read of the batch, passes the
    /// events to the joins that await them.
    pub(crate) fn complete_read(&mut self, key: &RoomKey, name: usize, read: Read, now: Instant) {
        let (is_final, value) = match read {
            Read::Final(value) => (true, value.map(|value| self.share(value))),
            Read::Again => (false, None),
        };
        let Some(room) = self.rooms.get_mut(key) else { return };
        if let Some(round) = &mut room.values.round {
            round.pending &= !(1 << name);
            round.resolved |= Names::from(is_final) << name;
            round.values.extend(value);
            self.values.reads -= 1;
        }
        let Some(Round { began, resolved, values, .. }) = room.values.round.take_if(|it| it.pending == 0) else {
            return;
        };
        room.values.not_before = None;
        for wait in room.waits.values_mut().filter(|wait| wait.is_due(began)) {
            let Some(lacking) = &mut wait.lacking else { continue };
            let lacked = values.iter().filter(|value| *lacking & 1 << value.name != 0);
            wait.found.extend(lacked.map(|value| Found { value: value.clone(), is_sent: false, since: now }));
            *lacking &= !resolved;
            if *lacking != 0 {
                room.values.not_before = Some(now + RETRY);
            }
        }
        self.remove_room_if_unused(key);
    }
}

#[cfg(test)]
mod tests {
    use super::{super::PAGE_DELAY, *};
    use crate::{runtime::clock, shard::socket_ref::Requester};

    fn event(name: usize, time_us: u64) -> Value {
        Value::new(name, time_us, Bytes::new(), Vec::new())
    }

    /// Adds a join that awaits the retained events of `names` event names, and no replay.
    fn join(waits: &mut JoinWaits, room: &RoomKey, socket: &SocketRef, names: usize, now: Instant) {
        waits.begin(room, socket.key, Duration::ZERO, now);
        assert!(waits.note_join(room, socket, false).is_some() && waits.await_values(room, socket.key, names));
        waits.take_replay(room, socket.key);
    }

    fn find(waits: &mut JoinWaits, room: &RoomKey, name: usize, time_us: u64, now: Instant) {
        waits.complete_read(room, name, Read::Final(Some(event(name, time_us))), now);
    }

    /// Calls `take_values`, and returns each event's time and whether its socket has already received it.
    fn taken(waits: &mut JoinWaits, now: Instant) -> Vec<(u64, bool)> {
        waits.take_values(now).0.concat().iter().map(|(_, _, it)| (it.value.time_us, it.is_sent)).collect()
    }

    #[test]
    fn retained_events_are_sent_after_the_handlers_oldest_first_and_never_after_a_live_event_of_their_name() {
        let (mut waits, room, start) = (JoinWaits::default(), RoomKey::new("/", "a"), clock::now());
        let (socket, at) = (Requester::Program.socket_ref(), |ms| start + Duration::from_millis(ms));
        join(&mut waits, &room, &socket, 4, start);
        waits.note_live(&room, event(0, 20), |_| true, start);
        waits.note_settled(socket.key, at(600));
        assert!(waits.begin_rounds(|_| true, at(849)).is_empty());
        assert_eq!(waits.begin_rounds(|_| true, at(850)), [(room.clone(), 0b1111)]);
        [(0, 9), (1, 8), (2, 7)].into_iter().for_each(|(name, time)| find(&mut waits, &room, name, time, at(860)));
        waits.complete_read(&room, 3, Read::Again, at(860));
        waits.note_live(&room, event(1, 21), |_| false, at(860));
        assert!(taken(&mut waits, at(959)).is_empty() && waits.begin_rounds(|_| true, at(959)).is_empty());
        assert_eq!(waits.begin_rounds(|_| true, at(960)), [(room.clone(), 0b1000)]);
        find(&mut waits, &room, 3, 1, at(970));
        assert_eq!(taken(&mut waits, at(970)), [(1, false), (7, false), (9, false), (21, true)]);
        assert!(waits.is_empty() && (waits.values.waits, waits.values.reads) == (0, 0));
    }

    #[test]
    fn a_retained_event_waits_a_second_for_a_slower_room_and_is_resent_after_that_rooms_older_event() {
        let (mut waits, socket, start) = (JoinWaits::default(), Requester::Program.socket_ref(), clock::now());
        let [quick, slow] = ["quick", "slow"].map(|name| RoomKey::new("/", name));
        [&quick, &slow].into_iter().for_each(|room| join(&mut waits, room, &socket, 1, start));
        waits.note_settled(socket.key, start);
        let start = start + PAGE_DELAY;
        assert_eq!(waits.begin_rounds(|_| true, start).len(), 2);
        find(&mut waits, &quick, 0, 9, start);
        assert!(taken(&mut waits, start + ORDER_MAX / 2).is_empty());
        assert_eq!(taken(&mut waits, start + ORDER_MAX), [(9, false)]);
        assert!(taken(&mut waits, start + ORDER_MAX).is_empty());
        find(&mut waits, &slow, 0, 8, start + ORDER_MAX);
        assert_eq!(taken(&mut waits, start + ORDER_MAX), [(8, false), (9, true)]);
        assert!(waits.is_empty());
    }

    #[test]
    fn a_join_ignores_a_read_that_began_before_it_and_eventually_times_out() {
        let (mut waits, room, start) = (JoinWaits::default(), RoomKey::new("/", "a"), clock::now());
        let [first, second, slow] = [Requester::Program, Requester::Api, Requester::Bridge].map(Requester::socket_ref);
        join(&mut waits, &room, &first, 1, start);
        waits.note_settled(first.key, start);
        let start = start + PAGE_DELAY;
        waits.begin_rounds(|_| true, start);
        join(&mut waits, &room, &second, 1, start);
        waits.note_settled(second.key, start);
        join(&mut waits, &room, &slow, 1, start);
        find(&mut waits, &room, 0, 1, start + 2 * PAGE_DELAY);
        assert_eq!(taken(&mut waits, start + 2 * PAGE_DELAY), [(1, false)]);
        assert_eq!(waits.take_values(start + Replay::WAIT_MAX).1, [ReplayResult::SlowHandler]);
        assert_eq!(waits.take_values(start + TIMEOUT).1, [ReplayResult::Unavailable]);
        assert!(waits.is_empty() && waits.by_connection.is_empty() && !waits.has_values());
    }
}

//! The joins that wait for the values of `replay.retain`, and the reads of those.
//!
//! Invariants:
//! - A wait lacks a name until its socket is sent an event of that name in the room, whether a live one or the value.
//! - A wait gets only values whose read began after its handlers had finished.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use mesh::{room::RoomKey, wire::message::Frame};

use super::replay_waits::PAGE_DELAY;
use crate::{
    config::Replay,
    formats::{
        conn_key::ConnKey,
        maps::{HashMap, OwnMap},
    },
    metrics::ReplayResult,
    shard::socket_ref::SocketRef,
};

/// The time between two reads of a value that could not be read, or was not final.
const RETRY: Duration = Duration::from_millis(100);
/// For so long after a join, a value is read again. That outlasts a failover.
const PATIENCE: Duration = Duration::from_secs(30);
/// The most waits of a shard, and the number of its reads in flight from which no further room is read.
const WAITS_MAX: usize = 1 << 17;
const READS_MAX: usize = 256;

/// A set of indexes in `replay.retain`.
pub(super) type Names = u64;

struct Wait {
    socket: SocketRef,
    lacking: Names,
    joined: Instant,
    /// Absent while the socket's handlers run.
    due: Option<Instant>,
}

impl Wait {
    fn is_due(&self, now: Instant) -> bool {
        self.due.is_some_and(|due| due <= now)
    }
}

/// The reads of a room's values.
struct Round {
    began: Instant,
    pending: Names,
    /// The names whose value is known, or known to be absent.
    resolved: Names,
    values: Vec<(usize, Arc<Frame>)>,
}

#[derive(Default)]
struct Room {
    waits: OwnMap<ConnKey, Wait>,
    round: Option<Round>,
    not_before: Option<Instant>,
}

/// A read of one value that awaits its reply.
pub(crate) struct ValueRead {
    pub(super) room: RoomKey,
    /// The index in `replay.retain`.
    pub(super) name: usize,
    pub(super) log: RoomKey,
}

impl ValueRead {
    pub(crate) fn log(&self) -> &RoomKey {
        &self.log
    }
}

/// The result of reading one value.
pub(super) enum Read {
    Final(Option<Arc<Frame>>),
    /// The read has failed, or a newer event is on its way.
    Again,
}

/// What one socket is to be sent, oldest first.
pub(super) struct Delivery {
    pub(super) socket: SocketRef,
    pub(super) values: Vec<Arc<Frame>>,
    pub(super) is_last: bool,
}

/// The waits of one shard.
#[derive(Default)]
pub(super) struct ValueWaits {
    rooms: HashMap<RoomKey, Room>,
    /// The rooms in which each connection may have a wait whose handlers still run.
    unsettled: OwnMap<ConnKey, Vec<RoomKey>>,
    waits: usize,
    reads: usize,
}

impl ValueWaits {
    pub(super) fn is_empty(&self) -> bool {
        self.rooms.is_empty()
    }

    pub(super) fn has_room(&self, room: &RoomKey) -> bool {
        self.rooms.contains_key(room)
    }

    /// Adds a join that lacks the first `names` names. Returns false if there are too many waits.
    pub(super) fn begin(
        &mut self,
        room: &RoomKey,
        socket: &SocketRef,
        names: usize,
        due: Option<Instant>,
        now: Instant,
    ) -> bool {
        self.remove(room, socket.key);
        if self.waits >= WAITS_MAX {
            return false;
        }
        let lacking = (0..names).fold(0, |all, name| all | 1 << name);
        let wait = Wait { socket: socket.clone(), lacking, joined: now, due };
        self.rooms.entry(room.clone()).or_default().waits.insert(socket.key, wait);
        self.waits += 1;
        if due.is_none() {
            self.unsettled.entry(socket.key).or_default().push(room.clone());
        }
        true
    }

    /// Returns whether the connection had a wait.
    pub(super) fn remove(&mut self, room: &RoomKey, key: ConnKey) -> bool {
        let Some(wait) = self.rooms.get_mut(room).and_then(|room| room.waits.remove(&key)) else { return false };
        self.waits -= 1;
        if let Some(rooms) = self.unsettled.get_mut(&key).filter(|_| wait.due.is_none()) {
            rooms.retain(|other| other != room);
            if rooms.is_empty() {
                self.unsettled.remove(&key);
            }
        }
        true
    }

    /// Records that the handlers which were running at a connection's joins have finished.
    pub(super) fn note_settled(&mut self, key: ConnKey, now: Instant) {
        for room in self.unsettled.remove(&key).unwrap_or_default() {
            if let Some(wait) = self.rooms.get_mut(&room).and_then(|room| room.waits.get_mut(&key)) {
                wait.due = Some(now + PAGE_DELAY);
            }
        }
    }

    /// Records a live event to a room, which the connections that `is_excluded` selects do not receive.
    pub(super) fn note_live(&mut self, room: &RoomKey, name: usize, is_excluded: impl Fn(&ConnKey) -> bool) {
        let waits = self.rooms.get_mut(room).into_iter().flat_map(|room| &mut room.waits);
        waits.filter(|(key, _)| !is_excluded(key)).for_each(|(_, wait)| wait.lacking &= !(1 << name));
    }

    /// Removes the waits that lack nothing or have timed out, and returns their results.
    pub(super) fn take_ended(&mut self, now: Instant) -> Vec<ReplayResult> {
        let result = |wait: &Wait| match wait.due {
            _ if wait.lacking == 0 => Some(ReplayResult::Sent),
            None => (wait.joined + Replay::WAIT_MAX <= now).then_some(ReplayResult::SlowHandler),
            Some(_) => (wait.joined + PATIENCE <= now).then_some(ReplayResult::Unavailable),
        };
        let waits = self.rooms.iter().flat_map(|(name, room)| room.waits.iter().map(move |wait| (name, wait)));
        let ended = Vec::from_iter(
            waits
                .filter_map(|(room, (key, wait))| Some((room, *key, result(wait)?)))
                .map(|(room, key, result)| (room.clone(), key, result)),
        );
        ended.iter().for_each(|(room, key, _)| _ = self.remove(room, *key));
        self.rooms.retain(|_, room| !room.waits.is_empty() || room.round.is_some());
        ended.into_iter().map(|(.., result)| result).collect()
    }

    /// Begins a round in the rooms that have a due wait and that `may_read` accepts. Returns the names to read in each.
    pub(super) fn begin_rounds(&mut self, may_read: impl Fn(&RoomKey) -> bool, now: Instant) -> Vec<(RoomKey, Names)> {
        let mut reads = Vec::new();
        let is_idle = |room: &Room| room.round.is_none() && room.not_before.is_none_or(|at| at <= now);
        for (name, room) in self.rooms.iter_mut().filter(|(name, room)| is_idle(room) && may_read(name)) {
            if self.reads >= READS_MAX {
                break;
            }
            let pending = room.waits.values().filter(|wait| wait.is_due(now)).fold(0, |all, wait| all | wait.lacking);
            if pending != 0 {
                room.round = Some(Round { began: now, pending, resolved: 0, values: Vec::new() });
                self.reads += pending.count_ones() as usize;
                reads.push((name.clone(), pending));
            }
        }
        reads
    }

    /// Takes the result of one read. After the last of its round, returns what the room's sockets are to be sent.
    pub(super) fn complete(&mut self, key: &RoomKey, name: usize, read: Read, now: Instant) -> Vec<Delivery> {
        let Some(room) = self.rooms.get_mut(key) else { return Vec::new() };
        if let Some(round) = &mut room.round {
            (round.pending, self.reads) = (round.pending & !(1 << name), self.reads - 1);
            if let Read::Final(value) = read {
                round.resolved |= 1 << name;
                round.values.extend(value.map(|frame| (name, frame)));
            }
        }
        let Some(Round { began, resolved, mut values, .. }) = room.round.take_if(|round| round.pending == 0) else {
            return Vec::new();
        };
        values.sort_by_key(|(name, frame)| (frame.time_ms, *name));
        let deliveries = Vec::from_iter(room.waits.values_mut().filter(|wait| wait.is_due(began)).map(|wait| {
            let lacked = values.iter().filter(|(name, _)| wait.lacking & 1 << name != 0);
            let values = lacked.map(|(_, frame)| frame.clone()).collect();
            wait.lacking &= !resolved;
            Delivery { socket: wait.socket.clone(), values, is_last: wait.lacking == 0 }
        }));
        room.not_before = deliveries.iter().any(|it| !it.is_last).then(|| now + RETRY);
        deliveries.iter().filter(|it| it.is_last).for_each(|it| _ = self.remove(key, it.socket.key));
        deliveries
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{formats::envelope::tests::frame_of, runtime::clock, shard::socket_ref::Requester};

    fn value(time_ms: u64) -> Read {
        Read::Final(Some(Arc::new(Frame { time_ms, ..frame_of("/", 1, "1".into()) })))
    }

    fn times(deliveries: &[Delivery]) -> Vec<Vec<u64>> {
        deliveries.iter().map(|it| it.values.iter().map(|frame| frame.time_ms).collect()).collect()
    }

    #[test]
    fn values_follow_the_handlers_oldest_first_and_never_a_live_event_of_their_name() {
        let (mut waits, room, start) = (ValueWaits::default(), RoomKey::new("/", "a"), clock::now());
        let (socket, at) = (Requester::Program.socket_ref(), |ms| start + Duration::from_millis(ms));
        assert!(waits.begin(&room, &socket, 4, None, start));
        waits.note_live(&room, 0, |_| true);
        waits.note_settled(socket.key, at(600));
        assert!(waits.begin_rounds(|_| true, at(849)).is_empty());
        assert_eq!(waits.begin_rounds(|_| true, at(850)), [(room.clone(), 0b1111)]);
        for (name, read) in [(0, value(9)), (1, value(8)), (2, value(7))] {
            assert!(waits.complete(&room, name, read, at(860)).is_empty());
        }
        waits.note_live(&room, 1, |_| false);
        assert_eq!(times(&waits.complete(&room, 3, Read::Again, at(860))), [[7, 9]]);
        assert!(waits.begin_rounds(|_| true, at(959)).is_empty());
        assert_eq!(waits.begin_rounds(|_| true, at(960)), [(room.clone(), 0b1000)]);
        assert_eq!(times(&waits.complete(&room, 3, value(1), at(970))), [[1]]);
        assert!(waits.take_ended(at(970)).is_empty() && waits.is_empty() && (waits.waits, waits.reads) == (0, 0));
    }

    #[test]
    fn a_read_from_before_a_join_does_not_serve_it_and_every_wait_ends() {
        let (mut waits, room, start) = (ValueWaits::default(), RoomKey::new("/", "a"), clock::now());
        let [first, second, slow] = [Requester::Program, Requester::Api, Requester::Bridge].map(Requester::socket_ref);
        waits.begin(&room, &first, 1, Some(start), start);
        waits.begin_rounds(|_| true, start);
        waits.begin(&room, &second, 1, Some(start + PAGE_DELAY), start);
        waits.begin(&room, &slow, 1, None, start);
        assert_eq!(times(&waits.complete(&room, 0, value(1), start + 2 * PAGE_DELAY)), [[1]]);
        assert_eq!(waits.take_ended(start + Replay::WAIT_MAX), [ReplayResult::SlowHandler]);
        assert_eq!(waits.take_ended(start + PATIENCE), [ReplayResult::Unavailable]);
        assert!(waits.is_empty() && waits.unsettled.is_empty() && waits.waits == 0);
    }
}

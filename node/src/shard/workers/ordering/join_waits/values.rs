//! The part of a wait that is for the values of `replay.retain`, and the reads of those.
//!
//! Invariants:
//! - A wait lacks a name until its socket is sent an event of that name in the room, whether a live one or the value.
//! - A wait gets only values whose read began after its handlers had finished.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use mesh::{room::RoomKey, wire::message::Frame};

use super::{JoinWaits, Wait};
use crate::{config::Replay, formats::conn_key::ConnKey, metrics::ReplayResult, shard::socket_ref::SocketRef};

/// The time between two reads of a value that could not be read, or was not final.
const RETRY: Duration = Duration::from_millis(100);
/// For so long after a join, a value is read again. That outlasts a failover.
const PATIENCE: Duration = Duration::from_secs(30);
/// The most waits of a shard, and the number of its reads in flight from which no further room is read.
const WAITS_MAX: usize = 1 << 17;
const READS_MAX: usize = 256;

/// A set of indexes in `replay.retain`.
pub(crate) type Names = u64;

impl Wait {
    /// How the wait for values ends now, if it does.
    fn values_result(&self, now: Instant) -> Option<ReplayResult> {
        match (self.lacking?, self.due) {
            (0, _) => Some(ReplayResult::Sent),
            (_, None) => (self.began + Replay::WAIT_MAX <= now).then_some(ReplayResult::SlowHandler),
            (_, Some(_)) => (self.began + PATIENCE <= now).then_some(ReplayResult::Unavailable),
        }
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

/// What the waits for one room's values share.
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

/// What `WAITS_MAX` and `READS_MAX` limit.
#[derive(Default)]
pub(super) struct ValueCounts {
    waits: usize,
    reads: usize,
}

/// A read of one value that awaits its reply.
pub(crate) struct ValueRead {
    pub(crate) room: RoomKey,
    /// The index in `replay.retain`.
    pub(crate) name: usize,
    pub(crate) log: RoomKey,
}

impl ValueRead {
    pub(crate) fn log(&self) -> &RoomKey {
        &self.log
    }
}

/// The result of reading one value.
pub(crate) enum Read {
    Final(Option<Arc<Frame>>),
    /// The read has failed, or a newer event is on its way.
    Again,
}

/// What one socket is to be sent, oldest first.
pub(crate) struct Delivery {
    pub(crate) socket: SocketRef,
    pub(crate) values: Vec<Arc<Frame>>,
    pub(crate) is_last: bool,
}

impl JoinWaits {
    pub(crate) fn has_values(&self) -> bool {
        self.values.waits > 0
    }

    /// Makes a join's wait lack the first `names` names. Returns false if too many waits lack values.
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

    /// Returns whether the connection was waiting for values.
    pub(crate) fn end_values(&mut self, room: &RoomKey, key: ConnKey) -> bool {
        let was_waiting = self.get_mut(room, key).is_some_and(|wait| wait.lacking.take().is_some());
        if was_waiting {
            self.values.waits -= 1;
            self.remove_if_ended(room, key);
        }
        was_waiting
    }

    /// Records a live event to a room, which the connections that `is_excluded` selects do not receive.
    pub(crate) fn note_live(&mut self, room: &RoomKey, name: usize, is_excluded: impl Fn(&ConnKey) -> bool) {
        let waits = self.rooms.get_mut(room).into_iter().flat_map(|room| &mut room.waits);
        let lacking = waits.filter(|(key, _)| !is_excluded(key)).filter_map(|(_, wait)| wait.lacking.as_mut());
        lacking.for_each(|lacking| *lacking &= !(1 << name));
    }

    /// Ends the waits for values that lack nothing or have timed out, and returns their results.
    pub(crate) fn take_ended_values(&mut self, now: Instant) -> Vec<ReplayResult> {
        let results = self.iter().filter_map(|(room, key, wait)| Some((room, key, wait.values_result(now)?)));
        let ended = Vec::from_iter(results.map(|(room, key, result)| (room.clone(), key, result)));
        ended.iter().for_each(|(room, key, _)| _ = self.end_values(room, *key));
        ended.into_iter().map(|(.., result)| result).collect()
    }

    /// Begins a round in the rooms that have a due wait and that `may_read` accepts. Returns the names to read in each.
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

    /// Takes the result of one read. After the last of its round, returns what the room's sockets are to be sent.
    pub(crate) fn complete_read(&mut self, key: &RoomKey, name: usize, read: Read, now: Instant) -> Vec<Delivery> {
        let Some(room) = self.rooms.get_mut(key) else { return Vec::new() };
        if let Some(round) = &mut room.values.round {
            round.pending &= !(1 << name);
            self.values.reads -= 1;
            if let Read::Final(value) = read {
                round.resolved |= 1 << name;
                round.values.extend(value.map(|frame| (name, frame)));
            }
        }
        let Some(Round { began, resolved, mut values, .. }) = room.values.round.take_if(|it| it.pending == 0) else {
            return Vec::new();
        };
        values.sort_by_key(|(name, frame)| (frame.time_ms, *name));
        let deliveries = Vec::from_iter(room.waits.values_mut().filter(|wait| wait.is_due(began)).filter_map(|wait| {
            let (socket, lacking) = (wait.socket.clone()?, wait.lacking.as_mut()?);
            let lacked = values.iter().filter(|(name, _)| *lacking & 1 << name != 0);
            let values = lacked.map(|(_, frame)| frame.clone()).collect();
            *lacking &= !resolved;
            Some(Delivery { socket, values, is_last: *lacking == 0 })
        }));
        room.values.not_before = deliveries.iter().any(|it| !it.is_last).then(|| now + RETRY);
        deliveries.iter().filter(|it| it.is_last).for_each(|it| _ = self.end_values(key, it.socket.key));
        self.remove_room_if_unused(key);
        deliveries
    }
}

#[cfg(test)]
mod tests {
    use super::{super::PAGE_DELAY, *};
    use crate::{formats::envelope::tests::frame_of, runtime::clock, shard::socket_ref::Requester};

    fn value(time_ms: u64) -> Read {
        Read::Final(Some(Arc::new(Frame { time_ms, ..frame_of("/", 1, "1".into()) })))
    }

    /// Adds a join that waits for this many values, and for no replay.
    fn join(waits: &mut JoinWaits, room: &RoomKey, socket: &SocketRef, names: usize, now: Instant) {
        waits.begin(room, socket.key, now);
        assert!(waits.note_join(room, socket, false).is_some() && waits.await_values(room, socket.key, names));
        waits.take_replay(room, socket.key);
    }

    fn times(deliveries: &[Delivery]) -> Vec<Vec<u64>> {
        deliveries.iter().map(|it| it.values.iter().map(|frame| frame.time_ms).collect()).collect()
    }

    #[test]
    fn values_follow_the_handlers_oldest_first_and_never_a_live_event_of_their_name() {
        let (mut waits, room, start) = (JoinWaits::default(), RoomKey::new("/", "a"), clock::now());
        let (socket, at) = (Requester::Program.socket_ref(), |ms| start + Duration::from_millis(ms));
        join(&mut waits, &room, &socket, 4, start);
        waits.note_live(&room, 0, |_| true);
        waits.note_settled(socket.key, at(600));
        assert!(waits.begin_rounds(|_| true, at(849)).is_empty());
        assert_eq!(waits.begin_rounds(|_| true, at(850)), [(room.clone(), 0b1111)]);
        for (name, read) in [(0, value(9)), (1, value(8)), (2, value(7))] {
            assert!(waits.complete_read(&room, name, read, at(860)).is_empty());
        }
        waits.note_live(&room, 1, |_| false);
        assert_eq!(times(&waits.complete_read(&room, 3, Read::Again, at(860))), [[7, 9]]);
        assert!(waits.begin_rounds(|_| true, at(959)).is_empty());
        assert_eq!(waits.begin_rounds(|_| true, at(960)), [(room.clone(), 0b1000)]);
        assert_eq!(times(&waits.complete_read(&room, 3, value(1), at(970))), [[1]]);
        assert!(
            waits.take_ended_values(at(970)).is_empty()
                && waits.is_empty()
                && (waits.values.waits, waits.values.reads) == (0, 0)
        );
    }

    #[test]
    fn a_read_from_before_a_join_does_not_serve_it_and_every_wait_ends() {
        let (mut waits, room, start) = (JoinWaits::default(), RoomKey::new("/", "a"), clock::now());
        let [first, second, slow] = [Requester::Program, Requester::Api, Requester::Bridge].map(Requester::socket_ref);
        join(&mut waits, &room, &first, 1, start);
        waits.note_settled(first.key, start);
        let start = start + PAGE_DELAY;
        waits.begin_rounds(|_| true, start);
        join(&mut waits, &room, &second, 1, start);
        waits.note_settled(second.key, start);
        join(&mut waits, &room, &slow, 1, start);
        assert_eq!(times(&waits.complete_read(&room, 0, value(1), start + 2 * PAGE_DELAY)), [[1]]);
        assert_eq!(waits.take_ended_values(start + Replay::WAIT_MAX), [ReplayResult::SlowHandler]);
        assert_eq!(waits.take_ended_values(start + PATIENCE), [ReplayResult::Unavailable]);
        assert!(waits.is_empty() && waits.by_connection.is_empty() && !waits.has_values());
    }
}

//! Keeps the record of each recoverable session up to date. The record is a message in a room of its own, so it is
//! replicated like any other.
//!
//! Invariants:
//! - A session has one write in flight at a time.
//! - A socket joins a room only after its record lists that room.
//! - The last record of a socket states whether its client may recover the session.

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, Instant},
};

use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{Ask, Publish, Stamp, Want},
};

use super::{
    clients::{Asker, Clients},
    env::Env,
    outgoing::Outgoing,
    pending::{Entry, PendingRequests, Question, Step},
    slots::SlotDriver,
};
use crate::{
    shard::{
        connection::Socket,
        handler::{Departure, Identity},
        recovery::{self, Entered, Entrance, Fence, Kind, Phase, RECORDS_KEPT, ROOMS_MAX, Record, Return, Session},
        room::{RoomId, Rooms},
    },
    util::{clock, conn_key::ConnKey},
};

/// The interval at which a live session's record is rewritten, so that it does not expire after `RECORD_TTL`.
const RENEW: Duration = Duration::from_secs(240);

/// The delay before a failed record write is retried.
const RETRY: Duration = Duration::from_secs(1);

/// The action of a session's timer.
#[derive(Clone, Copy, Debug)]
pub(super) enum Due {
    /// Rewrites the record before it expires.
    Renew,
    /// Repeats a failed write.
    Retry,
    /// Repeats a failed read during recovery.
    ReadAgain,
}

/// A request that waits until a version of its socket's record is written.
struct Waiting {
    version: u64,
    socket: ByteString,
    act: Act,
}

/// The continuation of a request that waited for a record.
pub(super) enum Act {
    /// Sends a join to its slot.
    Enter { room: RoomKey, entry: Entry, ask: Ask },
    /// Completes the request `token`.
    Tell { token: u64 },
}

/// The timers of recoverable sessions, and the requests that wait for their records.
#[derive(Default)]
pub(super) struct RecordSchedule {
    next: u64,
    due: BTreeMap<(Instant, u64), (Asker, Due)>,
    waiting: HashMap<ConnKey, Vec<Waiting>>,
}

impl RecordSchedule {
    pub(super) fn set_timer(&mut self, at: Instant, asker: &Asker, due: Due) {
        self.next += 1;
        self.due.insert((at, self.next), (asker.clone(), due));
    }

    pub(super) fn pop_due(&mut self, now: Instant) -> Option<(Asker, Due)> {
        Some(self.due.first_entry().filter(|first| first.key().0 <= now)?.remove())
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.due.first_key_value().map(|((at, _), _)| *at)
    }

    fn wait(&mut self, asker: &Asker, version: u64, act: Act) {
        self.waiting.entry(asker.key).or_default().push(Waiting { version, socket: asker.socket.clone(), act });
    }

    /// Takes the operations that wait for versions of a socket's record up to `upto`.
    pub(super) fn take_waiting(&mut self, asker: &Asker, upto: u64) -> Vec<Act> {
        let Some(all) = self.waiting.get_mut(&asker.key) else { return Vec::new() };
        let is_ready = |waiting: &Waiting| waiting.socket == asker.socket && waiting.version <= upto;
        let (ready, later): (Vec<Waiting>, Vec<Waiting>) = std::mem::take(all).into_iter().partition(is_ready);
        if later.is_empty() {
            self.waiting.remove(&asker.key);
        } else {
            *all = later;
        }
        ready.into_iter().map(|waiting| waiting.act).collect()
    }
}

/// A view for maintaining session records. Its methods do nothing for a socket that is not recoverable.
pub(crate) struct Records<'a> {
    pub(super) env: &'a Env,
    pub(super) clients: &'a mut Clients,
    pub(super) rooms: &'a Rooms,
    pub(super) schedule: &'a mut RecordSchedule,
    pub(super) pending: &'a mut PendingRequests,
    pub(super) slots: &'a mut SlotDriver,
    pub(super) outgoing: &'a mut Outgoing,
}

impl Records<'_> {
    /// Starts a new session for a socket by writing its first record.
    pub(super) fn open(&mut self, asker: &Asker, pid: ByteString, entrance: Entrance, now: Instant) {
        let Some(socket) = self.clients.socket_mut(asker) else { return };
        socket.recovery = Some(Box::new(Session::new(pid, Phase::Opening(entrance))));
        self.rewrite(asker, now);
    }

    /// Starts the recovery of the session `pid` by publishing a claim on it.
    pub(super) fn claim(&mut self, asker: &Asker, entrance: Entrance, pid: &str, token: Option<String>, now: Instant) {
        let recovering = Return {
            entrance,
            fresh: asker.socket.clone(),
            token,
            claim: None,
            tries: 0,
            left: 0,
            missed: Vec::new(),
            held: Vec::new(),
            held_bytes: 0,
            removed: Vec::new(),
        };
        let Some(socket) = self.clients.socket_mut(asker) else { return };
        socket.recovery = Some(Box::new(Session::new(pid.into(), Phase::Returning(Box::new(recovering)))));
        self.publish(asker, pid, &Record::claim(self.env.context.node.0), Step::Claim, now);
    }

    /// Requests the session's newest records and claims.
    pub(super) fn read(&mut self, asker: &Asker) {
        let Some(session) = self.clients.recovery_mut(asker) else { return };
        let room = recovery::room_of(&asker.namespace, &session.pid);
        let ask = self.pending.insert(asker, Question::Recovery(Step::Read));
        let want = Want::Page { limit: u32::try_from(RECORDS_KEPT).unwrap_or(u32::MAX), since: None, reverse: false };
        self.slots.read_history(&room, want, ask, self.outgoing);
    }

    /// Counts a session that has become live, and schedules the renewal of its record.
    pub(super) fn activate(&mut self, asker: &Asker, now: Instant) {
        self.env.context.metrics.recoverable_sockets.inc();
        self.schedule.set_timer(now + RENEW, asker, Due::Renew);
    }

    /// Rewrites a record before it expires, and schedules the next renewal.
    pub(super) fn renew(&mut self, asker: &Asker, now: Instant) {
        if self.clients.recovery_mut(asker).is_some() {
            self.schedule.set_timer(now + RENEW, asker, Due::Renew);
            self.rewrite(asker, now);
        }
    }

    /// Schedules another attempt after a failed write.
    pub(super) fn retry_later(&mut self, asker: &Asker, now: Instant) {
        self.schedule.set_timer(now + RETRY, asker, Due::Retry);
    }

    /// Holds a join back until the record lists its room. Returns whether the join is held.
    pub(super) fn defer_join(
        &mut self,
        asker: &Asker,
        id: RoomId,
        room: &RoomKey,
        entry: Entry,
        ask: Ask,
        now: Instant,
    ) -> bool {
        let Some(session) = self.clients.recovery_mut(asker).filter(|session| session.is_live()) else { return false };
        if room.room().is_empty() || *room.room() == *asker.socket || session.entered(id).is_some() {
            return false;
        }
        session.crowded |= session.rooms.len() >= ROOMS_MAX;
        let (version, is_held) = (session.touch(), !session.crowded);
        if is_held {
            session.rooms.push(Entered { room: id, fence: None, manner: entry.manner });
            self.schedule.wait(asker, version, Act::Enter { room: room.clone(), entry, ask });
        }
        self.write(asker, now);
        is_held
    }

    /// Records the position at which the socket joined a room, or with `None` that the join failed.
    pub(super) fn record_join(&mut self, asker: &Asker, id: RoomId, fence: Option<Fence>, now: Instant) {
        let Some(session) = self.clients.recovery_mut(asker) else { return };
        let Some(entered) = session.entered(id).filter(|entered| entered.fence.is_none()) else { return };
        entered.fence = fence;
        if fence.is_none() {
            session.forget(id);
        }
        self.rewrite(asker, now);
    }

    /// Removes a room from the record.
    pub(super) fn record_leave(&mut self, asker: &Asker, id: RoomId, now: Instant) {
        let (Some(room), Some(session)) = (self.rooms.get(id), self.clients.recovery_mut(asker)) else { return };
        let Some(entered) = session.forget(id) else { return };
        if let Some(fence) = entered.fence {
            session.positions.forget(recovery::place(&room.key, fence.lineage));
        }
        self.rewrite(asker, now);
    }

    /// Moves the position of a room's recoverable members to a gap: nothing before it can be recovered.
    pub(super) fn restart_at_gap(&mut self, id: RoomId, stamp: Stamp) {
        let Some(room) = self.rooms.get(id) else { return };
        for (member, _) in room.marked() {
            let Some(asker) = self.clients.socket_in(member, room.key.namespace()) else { continue };
            let Some(session) = self.clients.recovery_mut(&asker).filter(|session| session.is_live()) else { continue };
            let Some(entered) = session.entered(id) else { continue };
            if let Some(before) = entered.fence.replace(Fence { lineage: stamp.lineage, n: stamp.n }) {
                session.positions.forget(recovery::place(&room.key, before.lineage));
            }
            self.rewrite(&asker, clock::now());
        }
    }

    /// Returns the token of a request that completes when the socket's current record is written.
    pub(crate) fn when_written(&mut self, asker: &Asker) -> u64 {
        let token = self.pending.insert(asker, Question::Decided).token;
        match self.clients.recovery_mut(asker).filter(|session| session.is_unwritten()) {
            Some(session) => self.schedule.wait(asker, session.version(), Act::Tell { token }),
            None => self.pending.set_ready(token),
        }
        token
    }

    /// Writes the last record of a removed socket. Returns whether the socket had a live session.
    pub(super) fn end(&mut self, asker: &Asker, socket: &Socket, why: Departure, now: Instant) -> bool {
        let Some(session) = socket.recovery.as_deref().filter(|session| session.is_live()) else { return false };
        self.env.context.metrics.recoverable_sockets.dec();
        let kind = match why {
            Departure::Left | Departure::Dismissed => Kind::Ended,
            Departure::Closed(_) => Kind::Away,
        };
        let user = socket.identity.as_deref().and_then(Identity::name);
        let record = session.record(kind, &socket.id, self.env.context.node.0, user, self.rooms);
        self.publish(asker, &session.pid, &record, Step::End, now);
        true
    }

    /// Marks the record as changed, and writes it.
    pub(super) fn rewrite(&mut self, asker: &Asker, now: Instant) {
        if let Some(session) = self.clients.recovery_mut(asker) {
            session.touch();
            self.write(asker, now);
        }
    }

    /// Writes the record if it has changed and no write is in flight.
    pub(super) fn write(&mut self, asker: &Asker, now: Instant) {
        let Some(socket) = self.clients.socket_mut(asker) else { return };
        let Some(session) = socket.recovery.as_deref_mut() else { return };
        if !session.begin_write() {
            return;
        }
        let identity = match &session.phase {
            Phase::Opening(entrance) => Some(&entrance.identity),
            Phase::Returning(_) | Phase::Live => socket.identity.as_deref(),
        };
        let user = identity.and_then(Identity::name);
        let record = session.record(Kind::Live, &socket.id, self.env.context.node.0, user, self.rooms);
        let pid = session.pid.clone();
        self.publish(asker, &pid, &record, Step::Write, now);
    }

    /// Publishes a record or a claim to the session's room.
    fn publish(&mut self, asker: &Asker, pid: &str, record: &Record, step: Step, now: Instant) {
        let room = recovery::room_of(&asker.namespace, pid);
        let ask = self.pending.insert(asker, Question::Recovery(step));
        let (none, payload) = (ByteString::new(), record.encode());
        let publish = Publish { room, flags: 0, id: none.clone(), from: none, except: Vec::new(), payload };
        self.slots.publish(publish, ask, self.outgoing, now);
    }
}

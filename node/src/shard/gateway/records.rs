//! Keeps the record of each recoverable session up to date. The record is a message in a room of its own, so it is
//! replicated like any other.
//!
//! Invariants:
//! - A session has one write in flight at a time.
//! - A socket joins a room only after its record lists that room.
//! - The last record of a socket states whether its client may recover the session.

use std::time::{Duration, Instant};

use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{Answer, Position, Publish, RequestId, Want},
};
use tokio::sync::oneshot;

use super::{
    outgoing::Outgoing,
    pending::{PendingRequests, Request},
    slots::SlotDriver,
};
use crate::{
    policy::recovery::RENEW_INTERVAL,
    runtime::clock,
    shard::{
        connection::{Socket, clients::Clients},
        env::Env,
        handler::{DisconnectReason, Identity},
        recovery::{
            Fence, JoinedRoom, Kind, Operation, Phase, RECORDS_KEPT, ROOMS_MAX, Record, RecordSchedule, SessionId,
            Timer,
        },
        room::{JoinParams, RoomId, Rooms},
        socket_ref::SocketRef,
    },
};

/// The delay before a failed record write is retried.
const RETRY: Duration = Duration::from_secs(1);

/// Borrows the parts of the gateway that read and write the records of recoverable sessions. Its methods do nothing for
/// a socket that is not recoverable.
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
    /// Requests the newest records and claims of a session.
    pub(crate) fn read_for_task(&mut self, socket_ref: &SocketRef, id: &SessionId) -> oneshot::Receiver<Answer> {
        let (to, reply) = oneshot::channel();
        let ask = self.pending.insert(socket_ref, Request::Task(to));
        let want = Want::Page { limit: u32::try_from(RECORDS_KEPT).unwrap_or(u32::MAX), since: None, reverse: false };
        self.slots.read_history(&id.room(&socket_ref.namespace), want, ask, self.outgoing);
        reply
    }

    /// Publishes a record or a claim of a session that has no connected socket here.
    pub(crate) fn write_for_task(
        &mut self,
        socket_ref: &SocketRef,
        id: &SessionId,
        record: &Record,
        now: Instant,
    ) -> oneshot::Receiver<Answer> {
        let (to, reply) = oneshot::channel();
        self.publish(socket_ref, id.room(&socket_ref.namespace), record, Request::Task(to), now);
        reply
    }

    /// Counts a session that has become live, and schedules the renewal of its record.
    pub(super) fn activate(&mut self, socket_ref: &SocketRef, now: Instant) {
        self.env.context.metrics.recoverable_sockets.inc();
        self.schedule.set_timer(now + RENEW_INTERVAL, socket_ref, Timer::Renew);
    }

    /// Rewrites a record before it expires, and schedules the next renewal.
    pub(super) fn renew(&mut self, socket_ref: &SocketRef, now: Instant) {
        let Some(session) = self.clients.recovery_mut(socket_ref) else { return };
        self.schedule.set_timer(now + RENEW_INTERVAL, socket_ref, Timer::Renew);
        // The checkpoint that follows the renewal of a worker's session writes its record.
        if session.trail.is_none() {
            self.rewrite(socket_ref, now);
        }
    }

    /// Schedules another attempt after a failed write.
    pub(super) fn retry_later(&mut self, socket_ref: &SocketRef, now: Instant) {
        self.schedule.set_timer(now + RETRY, socket_ref, Timer::Retry);
    }

    /// Delays a recoverable socket's join until its session record lists the room. Returns whether the join was
    /// delayed.
    pub(super) fn defer_join(
        &mut self,
        socket_ref: &SocketRef,
        id: RoomId,
        room: &RoomKey,
        entry: JoinParams,
        ask: RequestId,
        now: Instant,
    ) -> bool {
        let Some(session) = self.clients.recovery_mut(socket_ref).filter(|session| session.is_live()) else {
            return false;
        };
        // A worker's joins take effect at once, and are recorded afterwards.
        if session.trail.is_some()
            || room.room().is_empty()
            || *room.room() == *socket_ref.socket
            || session.room_mut(id).is_some()
        {
            return false;
        }
        let version = session.mark_changed();
        let is_held = session.add_room(JoinedRoom { room: id, fence: None, options: entry.options }, ROOMS_MAX);
        if is_held {
            self.schedule.wait_for_record(socket_ref, version, Operation::Join { room: room.clone(), entry, ask });
        }
        self.write(socket_ref, now);
        is_held
    }

    /// Records the position at which the socket joined a room, or with `None` that the join failed.
    pub(super) fn record_join(&mut self, socket_ref: &SocketRef, id: RoomId, fence: Option<Fence>, now: Instant) {
        if self.clients.recovery_mut(socket_ref).is_some_and(|session| session.complete_join(id, fence)) {
            self.rewrite(socket_ref, now);
        }
    }

    /// Removes a room from the record.
    pub(super) fn record_leave(&mut self, socket_ref: &SocketRef, id: RoomId, now: Instant) {
        let (Some(room), Some(session)) = (self.rooms.get(id), self.clients.recovery_mut(socket_ref)) else { return };
        // A worker's session records a leave when the socket has received the room's last messages.
        if session.trail.is_none() && session.leave(id, &room.key) {
            self.rewrite(socket_ref, now);
        }
    }

    /// After a gap in a room's history, moves the recovery position of its members to `stamp`, since nothing before it
    /// can be recovered.
    pub(super) fn restart_at_gap(&mut self, id: RoomId, stamp: Position) {
        let Some(room) = self.rooms.get(id) else { return };
        for member in room.recoverable().copied() {
            let Some(socket_ref) = self.clients.socket_in(member, room.key.namespace()) else { continue };
            if self.clients.recovery_mut(&socket_ref).is_some_and(|session| session.restart_at(id, &room.key, stamp)) {
                self.rewrite(&socket_ref, clock::now());
            }
        }
    }

    /// Returns the token of a request that completes when the socket's current record is written.
    pub(super) fn when_written(&mut self, socket_ref: &SocketRef) -> u64 {
        let token = self.pending.insert(socket_ref, Request::Decided).token;
        match self.clients.recovery_mut(socket_ref).filter(|session| session.is_unwritten()) {
            Some(session) => self.schedule.wait_for_record(socket_ref, session.version(), Operation::Resolve { token }),
            None => self.pending.set_ready(token),
        }
        token
    }

    /// Writes the last record of a removed socket. Returns whether the socket had a live session.
    pub(super) fn end(&mut self, socket_ref: &SocketRef, socket: &Socket, why: DisconnectReason, now: Instant) -> bool {
        let Some(session) = socket.recovery.as_deref().filter(|session| session.is_live()) else { return false };
        self.env.context.metrics.recoverable_sockets.dec();
        let kind = match why {
            DisconnectReason::Left | DisconnectReason::Dismissed => Kind::Ended,
            DisconnectReason::Closed(_) => Kind::Away,
        };
        let user = socket.identity.as_deref().and_then(Identity::name);
        let record = session.record(kind, &socket.id, self.env.context.node.0, user, self.rooms);
        drop(self.write_for_task(socket_ref, &session.id, &record, now));
        true
    }

    /// Marks the record as changed, and writes it.
    pub(super) fn rewrite(&mut self, socket_ref: &SocketRef, now: Instant) {
        if let Some(session) = self.clients.recovery_mut(socket_ref) {
            session.mark_changed();
            self.write(socket_ref, now);
        }
    }

    /// Writes the record if it has changed and no write is in flight.
    pub(super) fn write(&mut self, socket_ref: &SocketRef, now: Instant) {
        let Some(socket) = self.clients.socket_mut(socket_ref) else { return };
        let Some(session) = socket.recovery.as_deref_mut() else { return };
        if !session.begin_write() {
            return;
        }
        let identity = match &session.phase {
            Phase::Opening(connect) => Some(&connect.identity),
            Phase::Recovering(_) | Phase::Live => socket.identity.as_deref(),
        };
        let user = identity.and_then(Identity::name);
        let record = session.record(Kind::Live, &socket.id, self.env.context.node.0, user, self.rooms);
        let room = session.id.room(&socket_ref.namespace);
        self.publish(socket_ref, room, &record, Request::WriteRecord, now);
    }

    /// Publishes a record or a claim to the session's room.
    fn publish(&mut self, socket_ref: &SocketRef, room: RoomKey, record: &Record, request: Request, now: Instant) {
        if record.trail.is_some() {
            let rooms = record.rooms.iter().map(|room| room.name.as_str());
            self.env.context.workers.journal().note_session(&socket_ref.namespace, rooms, clock::wall_us());
        }
        let ask = self.pending.insert(socket_ref, request);
        let (none, payload) = (ByteString::new(), record.encode());
        let publish = Publish { room, flags: 0, id: none.clone(), from: none, except: Vec::new(), payload };
        self.slots.publish(publish, ask, self.outgoing, now);
    }
}

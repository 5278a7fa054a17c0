//! Keeps the session of a worker's connected socket up to date.
//!
//! Invariants:
//! - Every change of the socket's rooms or worker, and its end, adds a checkpoint.
//! - The record is written after the change. A recovery detects a record that lacks a change of the worker.

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mesh::{
    room::RoomKey,
    slot::{Position, Want},
};

use super::{
    host::Host,
    subscription::{Purpose, Subscription},
};
use crate::{
    runtime::clock,
    shard::{
        disconnect::DisconnectScope,
        recovery::{
            Checkpoint, Departure, Fence, JoinedRoom, Positions, RoomMark, Session, Trail, WORKER_ROOMS_MAX, room_hash,
            unordered_key,
        },
        room::{JoinOptions, RoomId},
        socket_ref::SocketRef,
    },
};

/// The time between two sessions of a shard that are all renewed at once.
const RENEW_STEP: Duration = Duration::from_micros(500);
/// A room's position is requested again when it is this old, and the reply is expected within the delay.
const POSITION_AGE_SECONDS: u32 = 60;
const POSITION_DELAY: Duration = Duration::from_secs(3);

/// A view for updating sessions. Its methods do nothing for a socket without a trail.
pub(crate) struct Tracker<'a, G> {
    gateway: &'a mut G,
    now: Instant,
}

impl<'a, G: Host> Tracker<'a, G> {
    pub(crate) fn new(gateway: &'a mut G, now: Instant) -> Tracker<'a, G> {
        Tracker { gateway, now }
    }

    /// Gives a socket its session, before it joins any room.
    pub(crate) fn open(&mut self, socket: &SocketRef, session: Session) {
        if let Some(state) = self.gateway.clients_mut().socket_mut(socket) {
            state.recovery = Some(Box::new(session));
            self.gateway.activate_session(socket, self.now);
        }
    }

    /// Records that a worker has admitted the socket.
    pub(crate) fn note_owner(&mut self, socket: &SocketRef, source: u64) {
        let position = self.gateway.workers().sessions.received.of(source);
        if let Some(trail) = self.trail(socket) {
            trail.set_owner(source, position);
            self.checkpoint(socket, Checkpoint::default());
        }
    }

    pub(crate) fn note_state(&mut self, socket: &SocketRef, state: Bytes) {
        if let Some(trail) = self.trail(socket) {
            trail.save(state);
        }
    }

    pub(crate) fn note_emit(&mut self, socket: &SocketRef, source: u64, previous: u64, position: u64) {
        if let Some(trail) = self.trail(socket) {
            trail.note_emit(source, previous, position);
        }
    }

    /// Counts a join or leave of the socket's worker that has taken effect.
    pub(crate) fn count_change(&mut self, socket: &SocketRef) {
        if let Some(trail) = self.trail(socket) {
            trail.count_change();
            self.mark_changed(socket);
        }
    }

    pub(crate) fn note_join(&mut self, socket: &SocketRef, id: RoomId) {
        if self.trail(socket).is_none() {
            return;
        }
        self.refresh_position(id);
        let (fence, name) = (self.fence(id), self.gateway.rooms().get(id).map(|room| room.key.room().to_owned()));
        let Some(session) = self.session(socket) else { return };
        // A recovered session lists its rooms before the socket joins them.
        if let Some(joined) = session.room_mut(id) {
            joined.fence = joined.fence.or(fence);
            return;
        }
        session.add_room(JoinedRoom { room: id, fence, options: JoinOptions::default() }, WORKER_ROOMS_MAX);
        self.checkpoint(socket, Checkpoint { joined: name.into_iter().collect(), ..Checkpoint::default() });
    }

    pub(crate) fn note_leave(&mut self, socket: &SocketRef, id: RoomId) {
        let Some(joined) = self.session(socket).and_then(|session| session.remove_room(id)) else { return };
        let (sent, mut next) = (self.sent_in(socket, id), Checkpoint::default());
        if let Some(room) = self.gateway.rooms().get(id) {
            next.left.push(room.key.room().to_owned());
            match joined.fence {
                Some(fence) => next.departures.extend(Departure::of(&room.key, fence, &sent)),
                None => next.required = sent,
            }
        }
        self.checkpoint(socket, next);
    }

    /// Records that the client was sent a room's old messages, which a recovery does not send again.
    pub(crate) fn note_history(&mut self, socket: &SocketRef, id: RoomId, count: usize, positions: bool) {
        let Some(joined) = self.session(socket).and_then(|session| session.room_mut(id)) else { return };
        joined.options.positions |= positions;
        if count > 0 {
            let required = self.sent_in(socket, id);
            self.checkpoint(socket, Checkpoint { required, ..Checkpoint::default() });
        }
    }

    pub(crate) fn note_end(&mut self, socket: &SocketRef) {
        self.checkpoint_with_rooms(socket);
    }

    /// Keeps a session from being recovered.
    pub(crate) fn void(&mut self, socket: &SocketRef) {
        self.trail(socket).into_iter().for_each(Trail::void);
    }

    /// Records a room's position from the reply to a subscription, also for the members that have joined without one.
    pub(crate) fn note_subscribed(&mut self, id: RoomId, position: Position) {
        let uptime = self.gateway.env().uptime_seconds(self.now);
        let Some(room) = self.gateway.rooms_mut().get_mut(id) else { return };
        if room.position.is_some_and(|known| known.lineage == position.lineage && known.n > position.n) {
            return;
        }
        if room.position.replace(position).is_none() {
            room.position_requested = uptime;
            let fence = self.fence(id);
            self.update_members(id, |session| {
                if let Some(joined) = session.room_mut(id) {
                    joined.fence = joined.fence.or(fence);
                }
            });
        }
    }

    /// Records that a room's members may have missed messages. A worker's client gets no notice, so it cannot recover.
    pub(crate) fn note_gap(&mut self, id: RoomId, position: Position) {
        let Some(room) = self.gateway.rooms_mut().get_mut(id) else { return };
        room.position = Some(position);
        let room = room.key.clone();
        self.gateway.workers_mut().sessions.attempts.note_gap(&room);
        self.update_members(id, |session| session.trail.iter_mut().for_each(|trail| trail.void()));
    }

    /// Requests the positions of the session's rooms, and schedules [`Tracker::renew`] for when they have arrived.
    pub(crate) fn prepare_renewal(&mut self, socket: &SocketRef) {
        let Some(rooms) = self.rooms(socket) else { return };
        rooms.into_iter().for_each(|id| self.refresh_position(id));
        self.gateway.schedule_checkpoint(self.now + POSITION_DELAY, socket);
    }

    /// Adds a checkpoint, so that the journals need not reach further back, and drops what the token no longer needs.
    pub(crate) fn renew(&mut self, socket: &SocketRef) {
        self.checkpoint_with_rooms(socket);
        let retention = self.gateway.env().context.workers.journal().retention();
        self.gateway.workers_mut().sessions.received.expire(retention, self.now);
        let known = self.gateway.workers().sessions.received.all();
        self.trail(socket).into_iter().for_each(|trail| trail.retain_workers(|source| known.at(source).is_some()));
        self.prune_token(socket);
    }

    /// Drops the positions that belong to no room or worker of the session.
    pub(crate) fn prune_token(&mut self, socket: &SocketRef) {
        let Some(joined) = self.rooms(socket) else { return };
        let known = self.gateway.workers().sessions.received.all();
        let mut keys: HashSet<u64> = known.iter().map(|(source, _)| source).collect();
        for room in joined.into_iter().filter_map(|id| self.gateway.rooms().get(id)) {
            keys.extend(room.position.map(|at| room_hash(&room.key, at.lineage)));
            keys.extend(known.iter().map(|(source, _)| unordered_key(&room.key, source)));
        }
        if let Some(Session { trail: Some(trail), positions, .. }) = self.session(socket) {
            positions.retain(|key| keys.contains(&key) || trail.names(key));
        }
    }

    /// Schedules [`Tracker::renew`] for every session of this shard.
    pub(crate) fn renew_all(&mut self) {
        let gateway = &*self.gateway;
        let sockets = gateway.workers().connections.keys().flat_map(|key| gateway.clients().sockets_of(key));
        let has_session = |socket: &SocketRef| gateway.clients().socket(socket).is_some_and(|it| it.recovery.is_some());
        for (index, socket) in (0..).zip(sockets.filter(has_session).collect::<Vec<_>>()) {
            self.gateway.schedule_checkpoint(self.now + RENEW_STEP * index, &socket);
        }
    }

    /// Writes the records that have changed in this turn.
    pub(crate) fn write_records(&mut self) {
        for socket in self.gateway.workers_mut().sessions.take_unwritten() {
            self.gateway.write_record(&socket, self.now);
        }
    }

    fn refresh_position(&mut self, id: RoomId) {
        let uptime = self.gateway.env().uptime_seconds(self.now);
        if let Some(room) = self.gateway.rooms_mut().get_mut(id)
            && room.position.is_some()
            && uptime.saturating_sub(room.position_requested) >= POSITION_AGE_SECONDS
        {
            room.position_requested = uptime;
            let room = room.key.clone();
            self.gateway.subscribe(Subscription { room, purpose: Purpose::Members }, Want::Settled, self.now);
        }
    }

    fn checkpoint_with_rooms(&mut self, socket: &SocketRef) {
        let Some(rooms) = self.rooms(socket) else { return };
        self.checkpoint(socket, Checkpoint::default());
        let mut mark = RoomMark::default();
        for id in rooms {
            if let Some((room, Fence { lineage, n })) = self.gateway.rooms().get(id).zip(self.fence(id)) {
                mark.heads.advance(room_hash(&room.key, lineage), n);
                mark.sent.merge(&self.sent_in(socket, id));
            }
        }
        if let Some(trail) = self.trail(socket) {
            trail.mark_rooms(mark);
        }
    }

    fn rooms(&mut self, socket: &SocketRef) -> Option<Vec<RoomId>> {
        Some(self.session(socket)?.rooms.iter().map(|joined| joined.room).collect())
    }

    /// Adds a checkpoint with the joins, leaves and requirements of `next`.
    fn checkpoint(&mut self, socket: &SocketRef, mut next: Checkpoint) {
        if self.trail(socket).is_none() {
            return;
        }
        self.gateway.fanout().deliver_socket(socket, DisconnectScope::Namespace);
        self.gateway.workers_mut().sessions.received.refresh();
        let (rooms, received) = (self.gateway.rooms(), &self.gateway.workers().sessions.received);
        let (received, linked) = (received.all(), received.linked());
        let is_in = |room: &RoomKey| {
            room.namespace() == &*socket.namespace
                && rooms.find(room).and_then(|id| rooms.get(id)).is_some_and(|room| room.is_recoverable(&socket.key))
        };
        (next.time_us, next.applied) = (clock::wall_us(), self.gateway.workers().order.applied(&received, is_in));
        let received_us = next.time_us.saturating_sub(clock::micros(self.gateway.env().settings.heartbeat()));
        let Some(Session { trail: Some(trail), positions, .. }) = self.session(socket) else { return };
        next.owner = trail.owner();
        for (source, applied) in next.applied.iter() {
            // The socket has joined a room in which an earlier operation waits. The token will not show that event.
            if applied < positions.of(source) && applied < received.of(source) {
                next.required.advance(source, positions.of(source) + 1);
            }
        }
        trail.push(next, positions, linked, received_us);
        self.mark_changed(socket);
    }

    /// The position after which a new member receives a room's stored messages.
    fn fence(&self, id: RoomId) -> Option<Fence> {
        let room = self.gateway.rooms().get(id)?;
        let Position { lineage, n } = room.position?;
        let oldest = self.gateway.workers().order.sequencer().oldest_offset(&room.key);
        Some(Fence { lineage, n: oldest.map_or(n, |oldest| n.min(oldest.saturating_sub(1))) })
    }

    /// The position of the last stored message of a room that the client was sent.
    fn sent_in(&mut self, socket: &SocketRef, id: RoomId) -> Positions {
        let key = self.gateway.rooms().get(id).and_then(|room| Some(room_hash(&room.key, room.position?.lineage)));
        key.and_then(|key| Some((key, self.session(socket)?.positions.at(key)?))).into_iter().collect()
    }

    fn update_members(&mut self, id: RoomId, update: impl Fn(&mut Session)) {
        let (clients, rooms) = (self.gateway.clients(), self.gateway.rooms());
        let Some(room) = rooms.get(id) else { return };
        let members: Vec<SocketRef> =
            room.recoverable().filter_map(|key| clients.socket_in(*key, room.key.namespace())).collect();
        for socket in members {
            self.session(&socket).into_iter().for_each(&update);
            self.mark_changed(&socket);
        }
    }

    /// Has the session's record written again.
    pub(super) fn mark_changed(&mut self, socket: &SocketRef) {
        if let Some(session) = self.session(socket) {
            session.mark_changed();
            self.gateway.workers_mut().sessions.mark_unwritten(socket.clone());
        }
    }

    fn session(&mut self, socket: &SocketRef) -> Option<&mut Session> {
        self.gateway.clients_mut().recovery_mut(socket).filter(|session| session.trail.is_some())
    }

    fn trail(&mut self, socket: &SocketRef) -> Option<&mut Trail> {
        self.session(socket)?.trail.as_deref_mut()
    }
}

//! Keeps the session of a worker's connected socket up to date.
//!
//! Invariants:
//! - Every change of the socket's rooms or worker, and its end, adds a checkpoint.
//! - The record is written after the change. A recovery detects a record that lacks a change of the worker.

use std::time::{Duration, Instant};

use bytes::Bytes;
use mesh::{
    room::RoomKey,
    slot::{Position, Want},
};
use protocol::socketio::ROOT_NAMESPACE;

use crate::{
    runtime::clock,
    shard::{
        disconnect::DisconnectScope,
        recovery::{Checkpoint, Fence, Positions, Session, Trail, room_hash, shown, withheld_key},
        room::RoomId,
        socket_ref::SocketRef,
        workers::{
            clients::sessions::{RoomState, Tracked},
            delivery::Message,
            host::Host,
            ordering::subscription::{Purpose, Subscription},
        },
    },
    worker::{packet::Packet, reports::SocketHash, room_types::is_mark, route::RouteKey},
};

/// The time between two sessions of a shard that are all renewed at once.
const RENEW_STEP: Duration = Duration::from_micros(500);
/// A room's slot is expected to reply with its position within this time.
const POSITION_DELAY: Duration = Duration::from_secs(3);
/// For this long after a peer's absence, a client may have events of a sender that this shard does not know yet. Without
/// that position in its token, its next recovery would repeat them.
const UNKNOWN_SENDER_TIME: Duration = Duration::from_secs(60);
/// A client may have filled its token with anything, so only this many such positions are kept.
const UNKNOWN_POSITIONS_MAX: usize = 32;
const TOKEN_EVENT: &str = r#"["starling:token"]"#;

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
        self.outdate_records(socket);
        if let Some(trail) = self.trail(socket) {
            trail.set_owner(source, position);
            self.checkpoint(socket, Checkpoint::default());
        }
    }

    pub(crate) fn note_state(&mut self, socket: &SocketRef, state: Bytes) {
        if let Some(trail) = self.trail(socket) {
            trail.save(state);
            // A worker saves some time after a change, when its ack has already left.
            self.announce(socket, false);
        }
    }

    /// Records the routing key to whose worker a recovery leads.
    pub(crate) fn note_key(&mut self, socket: &SocketRef, key: Option<RouteKey>) {
        if let Some(trail) = self.trail(socket) {
            trail.set_key(key);
            self.mark_changed(socket);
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
        if self.trail(socket).is_some() {
            self.refresh_position(id);
            self.change(socket, id, |session, room| session.join(room));
        }
    }

    pub(crate) fn note_leave(&mut self, socket: &SocketRef, id: RoomId) {
        self.change(socket, id, |session, room| session.leave(room));
    }

    pub(crate) fn note_history(&mut self, socket: &SocketRef, id: RoomId, count: usize, positions: bool) {
        self.change(socket, id, |session, room| session.note_history(room, count, positions));
    }

    /// Records that later events overtake some of a room. Only a client that has received those too can recover.
    pub(super) fn note_withheld(&mut self, socket: &SocketRef, room: &RoomKey) {
        if let Some(session) = self.session(socket) {
            let required = [(withheld_key(room), session.positions.of(withheld_key(room)) + 1)].into_iter().collect();
            self.outdate_records(socket);
            self.checkpoint(socket, Checkpoint { required, ..Checkpoint::default() });
        }
    }

    /// Makes the token of the socket's next event show that the client has all withheld events of a room.
    pub(crate) fn note_released(&mut self, socket: &SocketRef, room: &RoomKey) {
        self.gateway.delivery().take_from_rooms(socket.key);
        if let Some(Session { positions, .. }) = self.session(socket) {
            positions.advance(withheld_key(room), positions.of(withheld_key(room)) + 1);
        }
    }

    /// The positions that the socket's next recovery token will carry. `None` if the socket has no recoverable session.
    pub(crate) fn positions(&mut self, socket: &SocketRef) -> Option<&mut Positions> {
        self.session(socket).map(|session| &mut session.positions)
    }

    /// Sends an event whose only purpose is to carry the recovery token, because clients read tokens only from events.
    /// `stored` is the position of a message that the token must cover, although the client does not receive it.
    pub(crate) fn send_token(&mut self, socket: &SocketRef, stored: Option<(&RoomKey, Position)>) {
        let prefix = if socket.namespace == ROOT_NAMESPACE { String::new() } else { format!("{},", socket.namespace) };
        if self.session(socket).is_some()
            && let Ok(packet) = Packet::new(format!("2{prefix}{TOKEN_EVENT}").into(), Vec::new())
        {
            self.gateway.delivery().send(
                socket.key,
                &socket.namespace,
                Message { stored, ..Message::of(packet.frames()) },
            );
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
        if room.head.handle_subscribed(position, uptime)
            && let Some(room) = self.room(id)
        {
            self.update_members(id, |session| {
                Tracked::of(session).into_iter().for_each(|mut it| it.note_subscribed(&room));
            });
        }
    }

    /// Sets the position after which a socket receives a room's stored messages.
    pub(super) fn set_fence(&mut self, socket: &SocketRef, room: &RoomKey, fence: Option<Fence>) {
        if let Some(id) = self.gateway.rooms().find(room)
            && let Some(joined) = self.session(socket).and_then(|session| session.room_mut(id))
        {
            joined.fence = fence;
            self.mark_changed(socket);
        }
    }

    /// Records that a room's members may have missed messages. A worker's client gets no notice, so it cannot recover.
    pub(crate) fn note_gap(&mut self, id: RoomId, position: Position) {
        let Some(room) = self.gateway.rooms_mut().get_mut(id) else { return };
        let before = room.head.position().filter(|before| before.lineage != position.lineage);
        room.head.handle_gap(position);
        let room = room.key.clone();
        if let Some(Position { lineage, .. }) =
            before.filter(|_| self.gateway.env().settings.policy.is_replay_room(&room))
        {
            // The room has a new epoch, so its members' recovery tokens are about to drop their offsets in the old one.
            // Save those as bookmarks, so that a replay after a reconnect omits the events that the client already has.
            self.update_members(id, |Session { positions, .. }| {
                if let Some(n) = positions.at(room_hash(&room, lineage)) {
                    shown::set_bookmark(positions, &room, Position { lineage, n });
                }
            });
        }
        self.gateway.workers_mut().sessions.attempts.note_gap(&room);
        self.update_members(id, |session| session.trail.iter_mut().for_each(|trail| trail.void()));
    }

    /// Requests the positions of the session's rooms, and schedules [`Tracker::renew`] for when they have arrived.
    pub(crate) fn prepare_renewal(&mut self, socket: &SocketRef) {
        let Some(rooms) = self.rooms(socket) else { return };
        rooms.into_iter().for_each(|room| self.refresh_position(room.id));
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
        let may_lack_senders = self.gateway.env().context.absences.has_changed_within(UNKNOWN_SENDER_TIME, self.now);
        let owned = self.gateway.workers().connections.get(socket.key);
        let is_returning = owned.is_some_and(|owned| owned.reconnects.needs_inherited(socket, self.now));
        if let Some(mut session) = self.tracked(socket) {
            session.prune_token(
                &joined,
                &known,
                if may_lack_senders { UNKNOWN_POSITIONS_MAX } else { 0 },
                is_returning,
            );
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
            && !is_mark(room.key.room())
            && room.head.poll_request(uptime)
        {
            let room = room.key.clone();
            self.gateway.subscribe(Subscription { room, purpose: Purpose::Members }, Want::Settled, self.now);
        }
    }

    fn checkpoint_with_rooms(&mut self, socket: &SocketRef) {
        let Some(rooms) = self.rooms(socket) else { return };
        self.checkpoint(socket, Checkpoint::default());
        if let Some(mut session) = self.tracked(socket) {
            session.mark_rooms(&rooms);
        }
    }

    fn rooms(&mut self, socket: &SocketRef) -> Option<Vec<RoomState>> {
        let ids: Vec<RoomId> = self.session(socket)?.rooms.iter().map(|joined| joined.room).collect();
        Some(ids.into_iter().filter_map(|id| self.room(id)).collect())
    }

    /// Applies a change of one room to the session, and adds the checkpoint that results.
    fn change(
        &mut self,
        socket: &SocketRef,
        id: RoomId,
        apply: impl FnOnce(&mut Tracked<'_>, &RoomState) -> Option<Checkpoint>,
    ) {
        if self.trail(socket).is_some()
            && let Some(room) = self.room(id)
            && let Some(next) = self.tracked(socket).and_then(|mut session| apply(&mut session, &room))
        {
            self.outdate_records(socket);
            self.checkpoint(socket, next);
        }
    }

    /// Keeps the session's earlier records from being used with a report of its worker.
    fn outdate_records(&mut self, socket: &SocketRef) {
        if self.announce(socket, true)
            && let Some(trail) = self.trail(socket)
        {
            trail.note_change(clock::wall_us());
        }
    }

    /// Queues a change for the `announcer` if the socket's worker has reported the session, and returns whether it has.
    pub(crate) fn announce(&mut self, socket: &SocketRef, holds_acks: bool) -> bool {
        let Some(owner) = self.trail(socket).map(|trail| trail.owner()) else { return false };
        let is_reported = self.gateway.env().context.workers.reports().may_have(owner, SocketHash::of(&socket.socket));
        if is_reported {
            self.gateway.workers_mut().sessions.announcements.push(socket.key, holds_acks);
        }
        is_reported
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
        let Some(mut session) = self.tracked(socket) else { return };
        session.push(next, &received, linked, received_us);
        self.mark_changed(socket);
    }

    fn room(&self, id: RoomId) -> Option<RoomState> {
        let room = self.gateway.rooms().get(id)?;
        let oldest = self.gateway.workers().order.sequencer().oldest_offset(&room.key);
        let released = oldest.map_or(u64::MAX, |oldest| oldest.saturating_sub(1));
        let fence = room.head.position().map(|Position { lineage, n }| Fence { lineage, n: n.min(released) });
        Some(RoomState { id, key: room.key.clone(), fence })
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
    pub(crate) fn mark_changed(&mut self, socket: &SocketRef) {
        if let Some(session) = self.session(socket) {
            session.mark_changed();
            self.gateway.workers_mut().sessions.mark_unwritten(socket.clone());
        }
    }

    fn session(&mut self, socket: &SocketRef) -> Option<&mut Session> {
        self.gateway.clients_mut().recovery_mut(socket).filter(|session| session.trail.is_some())
    }

    fn tracked(&mut self, socket: &SocketRef) -> Option<Tracked<'_>> {
        Tracked::of(self.gateway.clients_mut().recovery_mut(socket)?)
    }

    fn trail(&mut self, socket: &SocketRef) -> Option<&mut Trail> {
        self.session(socket)?.trail.as_deref_mut()
    }
}

//! A join, from request to reply, and a leave.
//!
//! 1. [`Gateway::join`] admits the request and sends it to the room's slot. The join of a recoverable socket first
//!    waits until its session record lists the room.
//! 2. The slot subscribes this shard to the room, and replies with the requested history and the room's position.
//! 3. [`Gateway::complete_join`] makes the socket a member, replies to the requester and replays the history.
//!
//! Invariants:
//! - A socket becomes a member exactly when the slot's reply is handled. Earlier frames are history, later ones live.
//! - A socket that left in the meantime gets its reply, but does not become a member.
//! - The shard stays subscribed to a room while the room has a member, a listener or a pending join.

use std::{sync::Arc, time::Instant};

use mesh::{
    room::RoomKey,
    slot::{History, Position, RequestId, Want},
    wire::message::{Frame, Refusal},
};

use super::{
    Gateway,
    list_requests::ListRequest,
    pending::{HISTORY_WEIGHT, JoinRequest, Request, Then},
    unicast::Unicast,
};
use crate::{
    metrics::{Replay, Webhook},
    runtime::clock,
    shard::{
        audience::EVERYONE,
        delivery::epochs,
        handler::{Code, HistoryMode, Identity, Joined, Outcome, Refused},
        recovery::Fence,
        room::{Encoding, JoinOptions, JoinParams, RoomId},
        socket_ref::SocketRef,
        trace::Tracer,
        workers::sockets::{changes::Changes, tracker::Tracker},
    },
    trace::Kind,
    worker::room_types::is_mark,
};

impl Gateway {
    /// Starts a join and returns the token of the request.
    pub(super) fn join(&mut self, socket_ref: &SocketRef, room: &RoomKey, params: JoinParams, now: Instant) -> u64 {
        let JoinParams { want, replay, options } = params;
        let history = !matches!(want, Want::Nothing | Want::Settled);
        let params = JoinParams { want: epochs::internal_range(&self.env, room, want), ..params };
        let weight = if history || options.present { HISTORY_WEIGHT } else { 1 };
        if room.room() != EVERYONE
            && let Err(why) =
                self.pending.admit(socket_ref.key, weight).and_then(|()| self.check_room_limit(socket_ref, room))
        {
            return self.pending.insert_ready(socket_ref, Err(why));
        }
        let id = self.rooms.find_or_create(room);
        let ask = self.register_join(socket_ref, JoinRequest { room: id, history, replay, options, cancelled: false });
        match self.clients.socket_mut(socket_ref) {
            Some(socket) => socket.joining.push((id, ask.token)),
            None => self.cancel_join(ask.token),
        }
        if !self.records().defer_join(socket_ref, id, room, params, ask, now) {
            self.send_join(socket_ref, room, params, ask, now);
        }
        ask.token
    }

    fn check_room_limit(&self, socket_ref: &SocketRef, room: &RoomKey) -> Result<(), Refused> {
        let limit = self.env.settings.config.limits.rooms_per_socket;
        let Some(socket) = self.clients.socket(socket_ref) else { return Ok(()) };
        let is_member = self.rooms.find(room).is_some_and(|id| socket.rooms.contains(&id));
        // The namespace's room and the user's room do not count.
        let implicit = 1 + usize::from(socket.identity.as_deref().and_then(Identity::room).is_some());
        let count = socket.rooms.len() + socket.joining.len();
        let marks = || self.members().room_names(socket_ref).into_iter().filter(|name| is_mark(name)).count();
        if !is_member && count >= limit + implicit && count - marks() >= limit + implicit {
            return Err(Refused::new(Code::LimitReached, format!("a socket may be in {limit} rooms")));
        }
        Ok(())
    }

    /// Adds a pending join, which keeps its room alive until the reply.
    pub(super) fn register_join(&mut self, socket_ref: &SocketRef, join: JoinRequest) -> RequestId {
        if let Some(room) = self.rooms.get_mut(join.room) {
            room.joining += 1;
        }
        self.pending.insert(socket_ref, Request::Join(join))
    }

    /// Sends a registered join to the room's slot.
    pub(super) fn send_join(
        &mut self,
        socket_ref: &SocketRef,
        room: &RoomKey,
        entry: JoinParams,
        ask: RequestId,
        now: Instant,
    ) {
        if entry.options.present {
            self.request_list(room, ListRequest::Join { socket_ref: socket_ref.clone(), params: entry, ask }, now);
        } else {
            self.slots.subscribe(room, entry.want, None, ask, &mut self.outgoing, now);
        }
    }

    /// Handles the slot's reply to the join `token`.
    pub(super) fn complete_join(
        &mut self,
        socket_ref: SocketRef,
        then: Then,
        token: u64,
        join: JoinRequest,
        result: Result<History, Refusal>,
    ) {
        let JoinRequest { room: id, options, cancelled, .. } = join;
        // If the socket is a member already, frames that preceded the reply must reach it before the reply.
        self.fanout().deliver_member(id, socket_ref.key);
        if let Some(room) = self.rooms.get_mut(id) {
            room.joining = room.joining.saturating_sub(1);
        }
        if let Some(socket) = self.clients.socket_mut(&socket_ref) {
            socket.joining.retain(|(_, pending)| *pending != token);
            if socket.joining.is_empty() {
                socket.joining = Vec::new();
            }
        }
        match result {
            Ok(history) => {
                if self.workers.is_enabled() {
                    Tracker::new(self, clock::now())
                        .note_subscribed(id, Position { lineage: history.lineage, n: history.head });
                }
                if !cancelled {
                    if let Some(room) = self.rooms.get(id).filter(|_| self.workers.is_enabled()) {
                        let room = room.key.clone();
                        Changes::new(self, &socket_ref, clock::now()).note_external(room, true);
                    }
                    self.add_member(&socket_ref, id, options);
                    let fence = Fence { lineage: history.lineage, n: history.head };
                    self.records().record_join(&socket_ref, id, Some(fence), clock::now());
                }
                self.reply_joined(&socket_ref, then, join, history);
            }
            Err(why) => self.fail_join(socket_ref, then, join, why),
        }
        self.release_room(id, clock::now());
    }

    pub(super) fn add_member(&mut self, socket_ref: &SocketRef, id: RoomId, options: JoinOptions) {
        let Some(connection) = self.clients.get(socket_ref.key) else { return };
        let (parser, window) = (connection.parser(), connection.window());
        let (Some(socket), Some(room)) = (self.clients.socket_mut(socket_ref), self.rooms.get_mut(id)) else { return };
        if !room.contains(&socket_ref.key) {
            socket.rooms.push(id);
        }
        let encoding = Encoding { parser, positions: options.positions, presence: options.present, window };
        let is_new = if socket.recovery.is_some() {
            room.insert_recoverable(socket_ref.key, encoding)
        } else {
            room.insert(socket_ref.key, encoding)
        };
        self.workers.note_member(&room.key, socket_ref.key);
        if is_new && !room.is_namespace() && !is_mark(room.key.room()) {
            self.tally.memberships += 1;
            self.webhooks.membership(Webhook::Joined, &room.key, &socket_ref.socket);
            Tracer::new(&self.env, &mut self.clients).membership(Kind::Join, socket_ref, &room.key);
        }
        if is_new && self.workers.is_enabled() {
            Tracker::new(self, clock::now()).note_join(socket_ref, id);
        }
    }

    /// Replies to the requester, then sends the history as events if the join requested a replay.
    fn reply_joined(&mut self, socket_ref: &SocketRef, then: Then, join: JoinRequest, mut history: History) {
        let Some(room) = self.rooms.get(join.room).map(|room| room.key.clone()) else { return };
        let mut frames = if join.replay && !join.cancelled { history.frames.clone() } else { Vec::new() };
        frames.retain(|frame| !frame.is_removed());
        let shows = match join {
            JoinRequest { replay: true, .. } => HistoryMode::Replay(frames.len()),
            JoinRequest { history: true, .. } => HistoryMode::History,
            JoinRequest { .. } => HistoryMode::Nothing,
        };
        // A rejoin during session recovery has its own metric.
        if join.history && !matches!(then, Then::Rejoin(_)) {
            self.env.context.metrics.history_replays.of(Replay::of(&history)).inc();
        }
        // Sessions need the slot's epoch rather than the one that clients see.
        if !matches!(then, Then::Rejoin(_) | Then::Worker(_)) {
            history = epochs::public_history(&self.env, &room, history);
        }
        self.resolve(
            socket_ref.clone(),
            then,
            Ok(Outcome::Joined(Joined { room: room.clone(), history, history_mode: shows })),
        );
        replay(&mut self.unicast(), socket_ref, &room, &frames, join.options.positions);
    }

    fn fail_join(&mut self, socket_ref: SocketRef, then: Then, join: JoinRequest, why: Refusal) {
        let JoinRequest { room: id, options, cancelled, .. } = join;
        if options.present && !cancelled {
            let joining = self.clients.socket(&socket_ref).map_or(&[][..], |socket| &socket.joining);
            let has_other_join =
                joining.iter().any(|(room, token)| *room == id && self.pending.joins_with_presence(*token));
            if !has_other_join && !self.presence().is_subscribed(id, socket_ref.key) {
                self.presence().withdraw(id, socket_ref.socket.clone());
            }
        }
        self.records().record_join(&socket_ref, id, None, clock::now());
        // The join of the namespace's or the user's room has no requester that could retry it, so it is retried here.
        if matches!(then, Then::Nothing)
            && !cancelled
            && let Some(room) = self.rooms.get(id).map(|room| room.key.clone())
        {
            if room.room() == EVERYONE {
                self.join(&socket_ref, &RoomKey::new(&socket_ref.namespace, EVERYONE), JoinParams::PLAIN, clock::now());
                return;
            }
            if self.clients.identity(&socket_ref).and_then(Identity::room).is_some_and(|own| own == room.room()) {
                return self.join_user_room(&socket_ref, clock::now());
            }
        }
        self.resolve(socket_ref, then, Err(why.into()));
    }

    /// Joins the room through which messages to the socket's user reach it.
    pub(super) fn join_user_room(&mut self, socket_ref: &SocketRef, now: Instant) {
        let Some(room) = self.clients.identity(socket_ref).and_then(Identity::room) else { return };
        match self.env.context.names.room(&room) {
            Ok(()) => {
                self.join(socket_ref, &RoomKey::new(&socket_ref.namespace, &room), JoinParams::PLAIN, now);
            }
            // The user's name is not a valid room name, so the user has no room.
            Err(why) => tracing::debug!(%why, "the user name is not a valid room name; not joining a user room"),
        }
    }

    /// Removes a socket from a room, and cancels its pending joins of that room.
    pub(super) fn leave(&mut self, socket_ref: &SocketRef, room: &str, now: Instant) {
        let key = RoomKey::new(&socket_ref.namespace, room);
        let Some(id) = self.rooms.find(&key) else { return };
        if self.workers.is_enabled() && self.members().is_in(socket_ref, room) {
            Changes::new(self, socket_ref, now).note_external(key, false);
        }
        let Some(socket) = self.clients.socket_mut(socket_ref) else { return };
        let joining: Vec<u64> =
            socket.joining.iter().filter(|(room, _)| *room == id).map(|(_, token)| *token).collect();
        let member = socket.rooms.iter().position(|room| *room == id).map(|at| socket.rooms.swap_remove(at));
        joining.into_iter().for_each(|token| self.cancel_join(token));
        self.records().record_leave(socket_ref, id, now);
        if member.is_some() {
            self.remove_member(socket_ref, id, now);
        }
    }

    /// Keeps the reply to a pending join from making its socket a member.
    pub(super) fn cancel_join(&mut self, token: u64) {
        if let Some((room, socket)) = self.pending.cancel_join(token) {
            self.presence().withdraw(room, socket);
        }
    }

    /// Removes a member from a room, after delivering the room's earlier frames to it.
    pub(super) fn remove_member(&mut self, socket_ref: &SocketRef, id: RoomId, now: Instant) {
        // A socket that is gone needs none of them, which matters when a crowd disconnects. A worker may be replacing
        // the socket, though, and then its client still listens.
        if self.clients.socket(socket_ref).is_some() || self.workers.is_enabled() {
            self.fanout().deliver_member(id, socket_ref.key);
        }
        Tracker::new(self, now).note_leave(socket_ref, id);
        if self.presence().is_subscribed(id, socket_ref.key) {
            self.presence().withdraw(id, socket_ref.socket.clone());
        }
        let Some(room) = self.rooms.get_mut(id) else { return };
        if room.remove(&socket_ref.key) && !room.is_namespace() && !is_mark(room.key.room()) {
            self.tally.memberships -= 1;
            self.webhooks.membership(Webhook::Left, &room.key, &socket_ref.socket);
            Tracer::new(&self.env, &mut self.clients).membership(Kind::Leave, socket_ref, &room.key);
        }
        self.release_room(id, now);
    }

    /// Unsubscribes this shard from a room that has no member, listener or pending join.
    pub(super) fn release_room(&mut self, id: RoomId, now: Instant) {
        if let Some(room) = self.rooms.get_mut(id).filter(|room| room.is_empty() && room.joining == 0) {
            room.head.handle_unsubscribed();
            self.slots.unsubscribe(&room.key, &mut self.outgoing, now);
            self.rooms.remove_if_unused(id);
        }
    }
}

/// Sends history to a socket as the original events, each preceded by its position if `positions` is set.
fn replay(unicast: &mut Unicast<'_>, socket_ref: &SocketRef, room: &RoomKey, frames: &[Arc<Frame>], positions: bool) {
    if frames.is_empty() || unicast.clients.socket(socket_ref).is_none() {
        return;
    }
    let Some(connection) = unicast.clients.get_mut(socket_ref.key) else { return };
    for frame in frames {
        let at = Some(Position { lineage: frame.lineage, n: frame.n });
        let notice = positions.then(|| epochs::position_notice(unicast.env, room, at));
        for payload in notice.iter().chain([&frame.payload]) {
            if let Err(error) = connection.send_payload_with_token(&socket_ref.namespace, payload) {
                tracing::warn!(%error, "skipped a history message that cannot be decoded");
            }
        }
    }
    unicast.tally.deliveries += frames.len() as u64;
    unicast.clients.mark_dirty(socket_ref.key);
}

impl Replay {
    fn of(history: &History) -> Replay {
        match history.recovered {
            Some(true) => Replay::Recovered,
            Some(false) => Replay::Incomplete,
            None => Replay::Newest,
        }
    }
}

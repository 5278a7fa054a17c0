//! Joins and leaves of the workers' sockets.
//!
//! A plain join takes effect at once, as Socket.IO's does. The shard subscribes to the room in the background, which
//! brings the messages of the HTTP API since the join, and the order of a history room. A join with history takes effect
//! with the reply to its subscription, so that the history and the live messages meet without a gap or a repeat.

use std::{
    slice::from_ref,
    sync::Arc,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{History, Position, Want},
    wire::message::Frame,
};
use serde_json::json;
use tokio::sync::oneshot;

use super::{catch_up::CatchUp, continuity, pages, replayer::Replayer, retainer, tracker::Tracker};
use crate::{
    formats::envelope,
    logging::log_limit::warn_limited,
    metrics::{ReplayResult, WorkerGap},
    policy::{recovery::MISSED_MAX, refusal::Refused},
    shard::{
        audience::EVERYONE,
        delivery::epochs,
        room::{JoinOptions, RoomId},
        socket_ref::SocketRef,
        workers::{
            delivery::Message,
            host::Host,
            ordering::{
                storage,
                subscription::{ALL_RETAINED, HistoryJoin, LOOK_BACK, Purpose, Subscription},
            },
        },
    },
    worker::{
        command::Range,
        event::Event,
        room_types::{Member, Step, is_mark},
    },
};

/// How soon a join that waits for a commit reads the room again. A commit takes about as long.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// A view for changing the rooms of the workers' sockets.
pub(crate) struct Membership<'a, G> {
    gateway: &'a mut G,
    now: Instant,
}

/// A socket's membership in a room, as this node's tables have it.
pub(super) fn member(gateway: &impl Host, socket: &SocketRef, room: &RoomKey) -> Member {
    if socket.socket == room.room() {
        return gateway.selector().namesake(room).map_or(Member::No, |_| Member::Untyped);
    }
    Member::of(room.room(), |name| gateway.members().is_in(socket, name))
}

impl<'a, G: Host> Membership<'a, G> {
    pub(crate) fn new(gateway: &'a mut G, now: Instant) -> Membership<'a, G> {
        Membership { gateway, now }
    }

    /// Returns the socket's membership in `room` before and after a join or leave by its own worker. Changes of which
    /// the worker has not confirmed the notification (`JOINED` or `LEFT`) are ordered after this one.
    pub(super) fn resolve_own(&mut self, socket: &SocketRef, room: &RoomKey, step: Step) -> (Member, Member) {
        let before = member(self.gateway, socket, room);
        let crossed = self.gateway.workers_mut().connections.unseen_mut().precede(socket.key, room, step);
        (before, crossed.unwrap_or_else(|| before.after(step)))
    }

    /// Changes a membership from `before` to `after`.
    pub(super) fn set(&mut self, socket: &SocketRef, room: &RoomKey, before: Member, after: Member) {
        let (is_in, is_own_room) = (after != Member::No, socket.socket == room.room());
        if is_own_room {
            self.mark_own_room(socket, is_in);
        }
        self.replace_mark(socket, room, before, after);
        if !is_in {
            self.leave(socket, room);
        } else if !is_own_room || self.has_session(socket) {
            self.join(socket, room);
        }
    }

    pub(super) fn replace_mark(&mut self, socket: &SocketRef, room: &RoomKey, before: Member, after: Member) {
        if before == after {
            return;
        }
        if let Some(mark) = before.mark(room.room()) {
            self.leave(socket, &RoomKey::new(&socket.namespace, &mark));
        }
        if let Some(mark) = after.mark(room.room()) {
            self.add_member(socket, &RoomKey::new(&socket.namespace, &mark), false);
        }
    }

    /// Puts a new socket into its namespace and into the room of its id.
    pub(super) fn enter_namespace(&mut self, socket: &SocketRef) {
        self.mark_own_room(socket, true);
        self.join(socket, &RoomKey::new(&socket.namespace, EVERYONE));
        // Only a session has to subscribe to that room: messages to other sockets are routed by their ids.
        if self.has_session(socket) {
            let room = RoomKey::new(&socket.namespace, &socket.socket);
            self.add_member(socket, &room, false);
            self.subscribe(room, ALL_RETAINED, Purpose::OwnRoom(socket.clone()));
        }
    }

    fn has_session(&self, socket: &SocketRef) -> bool {
        self.gateway.clients().socket(socket).is_some_and(|socket| socket.recovery.is_some())
    }

    /// Subscribes to a room for a recovery. Returns `None` for a room that can have no history.
    pub(crate) fn read_for_recovery(
        &mut self,
        socket: &SocketRef,
        room: &RoomKey,
        want: Want,
    ) -> Option<oneshot::Receiver<History>> {
        self.check_name(room).ok()?;
        let (to, reply) = oneshot::channel();
        self.subscribe(room.clone(), want, Purpose::Recovery(socket.clone(), to));
        Some(reply)
    }

    /// Records whether a socket is in the room of its id.
    pub(crate) fn mark_own_room(&mut self, socket: &SocketRef, is_in: bool) {
        if let Some(owned) = self.gateway.workers_mut().connections.get_mut(socket.key) {
            owned.outside_own_room.retain(|namespace| *namespace != socket.namespace);
            owned.outside_own_room.extend((!is_in).then(|| socket.namespace.clone()));
        }
    }

    pub(crate) fn join(&mut self, socket: &SocketRef, room: &RoomKey) {
        let rooms = self.gateway.rooms();
        let known = rooms.find(room).and_then(|id| rooms.get(id));
        let is_subscribed = known.is_some_and(|room| !room.is_empty() || room.joining > 0);
        let is_newcomer = known.is_none_or(|room| room.head.position().is_none() && !room.contains(&socket.key));
        let subscribes = !is_subscribed || is_newcomer;
        self.add_member(socket, room, false);
        Replayer::new(self.gateway, room, self.now).note_join(socket, subscribes);
        if self.gateway.workers().waits.replay(room, socket.key).is_none() {
            pages::note_room(self.gateway, socket, room, self.now);
        }
        if !subscribes || self.check_name(room).is_err() {
            return;
        }
        // Messages to a socket's id have been routed to it directly.
        if room.room() == &*socket.socket {
            self.subscribe(room.clone(), Want::Nothing, Purpose::Members);
        } else {
            CatchUp::new(self.gateway, room, self.now).add(socket);
        }
    }

    fn add_member(&mut self, socket: &SocketRef, room: &RoomKey, positions: bool) -> RoomId {
        self.gateway.delivery().take_from_rooms(socket.key);
        let id = self.gateway.rooms_mut().find_or_create(room);
        self.gateway.add_member(socket, id, JoinOptions { positions, ..JoinOptions::default() });
        id
    }

    pub(crate) fn leave(&mut self, socket: &SocketRef, room: &RoomKey) {
        let Some(id) = self.gateway.rooms().find(room) else { return };
        let Some(rooms) = self.gateway.clients().socket(socket).map(|socket| &socket.rooms) else { return };
        let Some(at) = rooms.iter().position(|room| *room == id) else { return };
        Replayer::new(self.gateway, room, self.now).cancel(socket.key, ReplayResult::Left);
        retainer::note_leave(self.gateway, room, socket);
        self.gateway.delivery().take_from_rooms(socket.key);
        if let Some(socket) = self.gateway.clients_mut().socket_mut(socket) {
            socket.rooms.swap_remove(at);
        }
        self.gateway.workers_mut().order.sequencer_mut().remove_joiner(room, socket.key);
        self.gateway.workers_mut().newcomers.remove(room, socket.key);
        if let Some(position) = self.gateway.rooms().get(id).and_then(|room| room.head.position())
            && self.gateway.workers().newcomers.of(room).is_none()
        {
            self.gateway.workers_mut().newcomers.note_leave(room, position);
        }
        self.gateway.remove_member(socket, id, self.now);
    }

    /// Starts a join with history, once the history has the worker's earlier messages to the room.
    pub(crate) fn join_with_history(&mut self, room: RoomKey, join: HistoryJoin) {
        if let Err(why) = self.check_name(&room) {
            return self.fail(&room, &join, &why);
        }
        if self.gateway.workers().order.sequencer().is_unconfirmed(join.link.id(), &room, self.now) {
            return self.subscribe(room, Want::Last(LOOK_BACK), Purpose::Probe(join));
        }
        let want = match &join.range {
            Range { since: Some(after), epoch, .. } => {
                Want::Since { after: *after, lineage: epoch.as_deref().and_then(envelope::lineage) }
            }
            Range { last, .. } => Want::Last(last.unwrap_or(0).saturating_add(join.look_back)),
        };
        self.subscribe(room, want, Purpose::Join(join));
    }

    /// Repeats the subscriptions that have failed, and the joins that wait for a commit.
    pub(crate) fn retry(&mut self) {
        for (room, join) in self.gateway.workers_mut().retries.take_postponed() {
            self.join_with_history(room, join);
        }
        for room in self.gateway.workers_mut().retries.take_failed() {
            if CatchUp::new(self.gateway, &room, self.now).retry() {
                continue;
            }
            let rooms = self.gateway.rooms();
            if rooms.find(&room).and_then(|id| rooms.get(id)).is_some_and(|room| !room.is_empty()) {
                self.subscribe(room, Want::Nothing, Purpose::Members);
            }
        }
    }

    /// Fails for a name that the cluster cannot carry. Such a room works, but only for the workers' broadcasts.
    fn check_name(&self, room: &RoomKey) -> Result<(), Refused> {
        if room.room() == EVERYONE {
            return Ok(());
        }
        self.gateway.env().context.names.room(room.room()).map_err(Refused::bad_request)
    }

    /// Sends a join that adds no member to the room's slot.
    fn subscribe(&mut self, room: RoomKey, want: Want, purpose: Purpose) {
        self.gateway.subscribe(Subscription { room, purpose }, want, self.now);
    }

    /// Handles the reply to a subscription.
    pub(crate) fn complete(&mut self, subscription: Subscription, outcome: Result<History, Refused>) {
        let Subscription { room, purpose } = subscription;
        if matches!(purpose, Purpose::Probe(_) | Purpose::Join(_)) {
            self.gateway.workers_mut().order.unsettle(&room);
        }
        if matches!(purpose, Purpose::Replay(_)) {
            self.gateway.workers_mut().waits.set_reading(&room, false);
        }
        let history = match outcome {
            Ok(history) => history,
            Err(why) => {
                warn_limited!(reason = %why.message, "subscribing to a room of a worker failed; trying again");
                if let Purpose::OwnRoom(socket) = &purpose
                    && self.gateway.clients().socket(socket).is_some()
                {
                    return self.subscribe(room, ALL_RETAINED, purpose);
                }
                self.gateway.workers_mut().retries.note_failed(room.clone());
                if let Purpose::Probe(join) | Purpose::Join(join) = purpose {
                    self.fail(&room, &join, &why);
                }
                return;
            }
        };
        let past = self.gateway.workers_mut().order.sequencer_mut().subscribed(&room, &history.frames, self.now);
        if past < history.frames.len() {
            self.gateway.workers_mut().order.unsettle(&room);
        }
        CatchUp::new(self.gateway, &room, self.now).clear_fences();
        match purpose {
            Purpose::Members => {}
            Purpose::Replay(count) => Replayer::new(self.gateway, &room, self.now).complete(count, &history, past),
            Purpose::Newcomers(want) => {
                CatchUp::new(self.gateway, &room, self.now).complete(want, &history, past);
                Replayer::new(self.gateway, &room, self.now).complete_probe(LOOK_BACK as usize, &history, past);
            }
            Purpose::OwnRoom(socket) => self.complete_own_room(&socket, &room, history),
            Purpose::Recovery(socket, to) => {
                self.gateway.workers_mut().sessions.attempts.add_history(&socket, &history.frames);
                // The recovery may have stopped waiting.
                let _ = to.send(history);
            }
            Purpose::Probe(join) => self.complete_probe(room, join, &history),
            Purpose::Join(join)
                if join.needs_older(history.frames.len(), self.visible(&join, &history.frames[..past]).len()) =>
            {
                self.join_with_history(room, HistoryJoin { look_back: join.look_back.saturating_mul(4), ..join });
            }
            Purpose::Join(join) => self.replay(&room, &join, &history, past),
        }
    }

    /// Sends a new socket the events that were addressed to its id before its node had subscribed to them.
    fn complete_own_room(&mut self, socket: &SocketRef, room: &RoomKey, history: History) {
        let members = self.gateway.members();
        if !members.is_in(socket, room.room()) {
            return;
        }
        let History { mut frames, complete, .. } = history;
        if !complete || frames.len() >= MISSED_MAX as usize {
            Tracker::new(self.gateway, self.now).void(socket);
            return continuity::close(self.gateway, socket.key, WorkerGap::Room, self.now);
        }
        frames.retain(|it| !it.is_removed() && !members.is_excluded(socket, &it.except));
        self.send_history(socket, room, &frames, false);
    }

    /// The messages that are neither removed nor except a room of the socket. A sender that joins again gets its own.
    fn visible(&self, HistoryJoin { socket, range, .. }: &HistoryJoin, frames: &[Arc<Frame>]) -> Vec<Arc<Frame>> {
        let members = self.gateway.members();
        let hides = |name: &ByteString| {
            if is_mark(name) {
                return range.kind.is_some_and(|kind| kind.is_excepted_by(name));
            }
            *name != socket.socket && members.is_excluded(socket, from_ref(name))
        };
        frames.iter().filter(|it| !it.is_removed() && !it.except.iter().any(hides)).cloned().collect()
    }

    fn complete_probe(&mut self, room: RoomKey, join: HistoryJoin, history: &History) {
        let most =
            self.gateway.env().settings.policy.history(room.namespace(), room.room()).size.min(LOOK_BACK as usize);
        let sequencer = self.gateway.workers_mut().order.sequencer_mut();
        sequencer.confirm(join.link.id(), &room, &history.frames, history.frames.len() >= most);
        if sequencer.is_unconfirmed(join.link.id(), &room, self.now) {
            self.gateway.workers_mut().retries.postpone(room, join, self.now + PROBE_INTERVAL);
        } else {
            self.join_with_history(room, join);
        }
    }

    /// Joins without history, because the worker already lists the socket as a member, and reports the failure.
    fn fail(&mut self, room: &RoomKey, join: &HistoryJoin, why: &Refused) {
        if self.gateway.clients().socket(&join.socket).is_some() {
            if self.admits(room, join) {
                self.send_history(&join.socket, room, &[], join.range.positions);
            }
            Tracker::new(self.gateway, self.now).count_change(&join.socket);
        }
        join.link.send_error(join.request, why.code.as_str(), &why.message);
    }

    /// Prepares a join with history by recording whether it names its room by number (7) or by string ("7"). Returns
    /// false if the join is cancelled by a leave that the node has applied, but the worker has not seen yet.
    fn admits(&mut self, room: &RoomKey, HistoryJoin { socket, range, .. }: &HistoryJoin) -> bool {
        let (before, after) = self.resolve_own(socket, room, Step { joins: true, kind: range.kind });
        self.replace_mark(socket, room, before, after);
        after.matches(range.kind)
    }

    /// Makes a socket a member, and sends it old messages of the room.
    fn send_history(&mut self, socket: &SocketRef, room: &RoomKey, frames: &[Arc<Frame>], positions: bool) {
        let id = self.add_member(socket, room, positions);
        for frame in frames {
            self.gateway.delivery().send(socket.key, &socket.namespace, Message::of_frame(frame));
        }
        self.gateway.tally().deliveries += frames.len() as u64;
        Tracker::new(self.gateway, self.now).note_history(socket, id, frames.len(), positions);
    }

    /// Makes a socket a member, and sends it the requested part of the first `past` frames. The others follow live.
    fn replay(&mut self, room: &RoomKey, join: &HistoryJoin, history: &History, past: usize) {
        let HistoryJoin { socket, link, request, range, .. } = join;
        if self.gateway.clients().socket(socket).is_none() {
            return link.send_error(*request, "not_found", "the socket has disconnected");
        }
        let wanted = if range.since.is_some() { usize::MAX } else { range.last.unwrap_or(0) as usize };
        let (messages, is_admitted) = (self.visible(join, &history.frames[..past]), self.admits(room, join));
        let wanted = if is_admitted { wanted } else { 0 };
        let frames = &messages[messages.len().saturating_sub(wanted)..];
        // A member that requests no history already receives every message.
        if wanted > 0 || (is_admitted && !self.gateway.members().is_in(socket, room.room())) {
            self.gateway.workers_mut().newcomers.remove(room, socket.key);
            let seen = range.since.filter(|_| history.recovered == Some(true)).unwrap_or(0);
            let sequencer = self.gateway.workers_mut().order.sequencer_mut();
            sequencer.add_joiner(room, socket.key, seen, self.now);
            sequencer.note_shown(room, socket.key, messages.iter().map(Arc::as_ref));
        }
        if is_admitted {
            self.send_history(socket, room, frames, range.positions);
            pages::note_room(self.gateway, socket, room, self.now);
        }
        Tracker::new(self.gateway, self.now).count_change(socket);
        let head =
            epochs::public_position(self.gateway.env(), room, Position { lineage: history.lineage, n: history.head });
        let is_trimmed = range.since.is_none() && frames.len() < wanted && storage::may_have_dropped(history);
        // Applications repeat a join that is not complete, which would not bring back what retention has dropped.
        let complete = (history.complete || frames.len() == wanted) && history.recovered != Some(false);
        let (epoch, count) = (envelope::epoch(head.lineage), frames.len());
        let offset = history.frames.get(past).map_or(history.head, |first_live| first_live.n - 1);
        let reply = json!({"epoch": epoch, "offset": offset, "count": count, "complete": complete});
        link.queue(Event::Reply(*request, &storage::with_trimmed(reply, is_trimmed)));
    }
}

//! Sends a new member the old events of `replay.events`, and then the live events that have waited for them.
//!
//! The socket joins at once, as without a replay. From then on the room's stored events are withheld from it. When its
//! handlers have finished, the shard reads the room's history, and replays the part that is not withheld.
//!
//! Unless the room is known to have stored events, the shard also reads its history at the join. If this early read,
//! the *probe*, finds nothing to replay, no live event is withheld. Until it returns, the worker's events stay queued.
//!
//! Invariants:
//! - A room's later broadcasts queue behind a withheld event, unless they expect acks. Nothing else waits for a replay.
//! - No event from before the join is sent until the socket's handlers have finished.
//! - A socket that is still in the room receives its withheld events, even if its replay fails or is cancelled.

#[cfg(test)]
mod tests;

use std::{
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{History, Position, Want},
    wire::message::Frame,
};

use super::{pages, retainer, tracker::Tracker};
use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    metrics::{Label as _, ReplayResult},
    runtime::clock,
    shard::{
        recovery::{room_hash, shown},
        socket_ref::SocketRef,
        workers::{
            clients::reconnects::Need,
            delivery::{Message, unordered_source},
            host::Host,
            ordering::{
                join_waits::replays::{PendingReplay, Withheld},
                subscription::{LOOK_BACK, Purpose, Subscription},
            },
        },
    },
    worker::{PUBLISH_ID_PREFIX, command::Change, packet::Packet, rooms::room_key},
};

const SOCKET_ID_CHARS: usize = 20;

/// A view of the gateway for sending one room's old events (`replay.events`) to its new members.
pub(crate) struct Replayer<'a, G> {
    gateway: &'a mut G,
    room: &'a RoomKey,
    now: Instant,
}

/// Ends the pending replays that have timed out or have nothing to send, and reads the history of each room in which a
/// member is ready for its replay.
pub(crate) fn handle_tick(gateway: &mut impl Host, now: Instant) {
    for (room, key, result) in gateway.workers().waits.ended_replays(gateway.env().settings.config.replay.hold, now) {
        let mut replayer = Replayer::new(gateway, &room, now);
        if result == ReplayResult::Sent { replayer.finish(key, &[]) } else { replayer.cancel(key, result) }
    }
    for room in gateway.workers().waits.unread(now) {
        // Do not read while this shard's subscription to the room is incomplete. A new member then still lacks live
        // messages, which the read would return as old ones.
        if gateway.workers().newcomers.of(&room).is_none() {
            let mut replayer = Replayer::new(gateway, &room, now);
            replayer.read(replayer.needed() + LOOK_BACK as usize);
        }
    }
}

/// Cancels the pending replays of a socket that is about to be disconnected, and sends it the events withheld for them.
pub(crate) fn cancel_all(gateway: &mut impl Host, socket: &SocketRef, now: Instant) {
    for room in gateway.workers().waits.rooms_of(socket.key) {
        if room.namespace() == &*socket.namespace {
            Replayer::new(gateway, &room, now).cancel(socket.key, ReplayResult::Left);
        }
    }
}

/// Logs a warning if a bulk join is about to add a socket to a room with a replay, because a bulk join sends no old
/// events. A socket that is already a member, or already awaits the replay, causes no warning.
pub(crate) fn explain_bulk(gateway: &impl Host, socket: &SocketRef, change: &Change) {
    let (Change::Join(names), settings) = (change, &gateway.env().settings) else { return };
    let lacks_replay = |room: RoomKey| {
        settings.policy.stores_for_joins(room.room())
            && !gateway.members().is_in(socket, room.room())
            && gateway.workers().waits.replay(&room, socket.key).is_none()
    };
    if settings.config.replay.stores() && names.iter().map(|name| room_key(&socket.namespace, name)).any(lacks_replay) {
        gateway.env().context.workers.replay_names().explain_bulk_join();
    }
}

impl<'a, G: Host> Replayer<'a, G> {
    pub(crate) fn new(gateway: &'a mut G, room: &'a RoomKey, now: Instant) -> Replayer<'a, G> {
        Replayer { gateway, room, now }
    }

    /// Handles a worker's `AWAIT_REPLAY`, which announces that a socket is about to join the room. `early` has the
    /// room's events from before the socket's admission, which must follow the replay.
    pub(crate) fn announce(&mut self, key: ConnKey, early: &[Packet], handler_age: Duration) {
        let socket = self.gateway.clients().socket_in(key, self.room.namespace());
        if socket.is_some_and(|socket| self.gateway.members().is_in(&socket, self.room.room())) {
            return;
        }
        let waits = &mut self.gateway.workers_mut().waits;
        waits.begin(self.room, key, handler_age, self.now);
        for packet in early {
            waits.withhold(self.room, &[key], ByteString::new(), Message::of(packet.frames()), self.now);
        }
    }

    /// Decides whether a socket that has just joined awaits a replay, retained events, or neither. Call this after each
    /// join that does not request history. `is_newcomer` means that the shard is still subscribing to the room; the
    /// reply to that subscription then shows whether there is anything to replay.
    pub(crate) fn note_join(&mut self, socket: &SocketRef, is_newcomer: bool) {
        if !self.gateway.workers().waits.has_replays(self.room) {
            return;
        }
        let began = self.gateway.workers().waits.handler_began(self.room, socket.key).unwrap_or(self.now);
        let has_had = |pid| self.gateway.env().context.workers.page_rooms().has_had(pid, self.room);
        let need =
            self.gateway.workers().connections.get(socket.key).map(|it| it.reconnects.need(socket, began, has_had));
        let waits = &mut self.gateway.workers_mut().waits;
        let Some(wait) = waits.note_join(self.room, socket, need == Some(Need::Rest)) else { return };
        if !wait.withheld().is_empty() {
            Tracker::new(self.gateway, self.now).note_withheld(socket, self.room);
        }
        let (context, name) = (&self.gateway.env().context, self.room.room());
        let is_storable = name.is_empty() || (context.names.room(name).is_ok() && !context.is_socket_id(name));
        let is_served = is_storable && self.gateway.workers().connections.get(socket.key).is_some();
        if is_served {
            retainer::note_join(self.gateway, self.room, socket);
        }
        match need.filter(|_| is_served && self.gateway.env().settings.policy.has_replay(name)) {
            None => _ = self.end(socket.key, None, false),
            Some(Need::Nothing) => self.skip(socket.key, ReplayResult::Returning),
            Some(_) if self.gateway.workers().waits.is_full() => self.skip(socket.key, ReplayResult::Overflow),
            Some(_) => {
                self.gateway.workers_mut().order.sequencer_mut().add_joiner(self.room, socket.key, 0, self.now);
                self.probe(socket.key, is_newcomer);
            }
        }
    }

    fn probe(&mut self, key: ConnKey, is_newcomer: bool) {
        let rooms = self.gateway.rooms();
        if rooms.find(self.room).and_then(|id| rooms.get(id)).is_some_and(|room| room.head.has_messages()) {
            return;
        }
        self.gateway.workers_mut().waits.probe(self.room, key);
        if !is_newcomer && !self.gateway.workers().waits.is_reading(self.room) {
            self.read(LOOK_BACK as usize);
        }
    }

    /// Uses a read of the room's last `count` messages to find the new members that have nothing to replay, and stops
    /// withholding live events from them. Only `history.frames[..past]` count as old, because the rest will be
    /// delivered live.
    pub(super) fn complete_probe(&mut self, count: usize, history: &History, past: usize) {
        // Ignore the read while this shard's subscription to the room is incomplete. A new member then still lacks live
        // messages, which would be counted as old ones.
        if self.gateway.workers().newcomers.of(self.room).is_some() {
            return;
        }
        let keys = self.gateway.workers_mut().waits.take_unprobed(self.room);
        if keys.is_empty() {
            return;
        }
        self.gateway.workers_mut().order.note_wait_ended();
        let (old, is_all) = (self.old(history, past), history.complete && history.frames.len() < count);
        if let Some(id) = self.gateway.rooms().find(self.room).filter(|_| !old.is_empty() || !is_all) {
            self.gateway.rooms_mut().get_mut(id).into_iter().for_each(|room| room.head.note_messages());
        }
        for key in keys.into_iter().filter(|_| is_all) {
            let Some((socket, wait)) = self.gateway.workers().waits.joined(self.room, key) else { continue };
            if self.select(socket, wait, &old).is_empty() {
                let socket = socket.clone();
                let withheld = self.gateway.workers_mut().waits.open(self.room, key);
                self.release(&socket, &withheld, &[]);
                pages::note_room(self.gateway, &socket, self.room, self.now);
                self.note_shown(&socket, history, &old);
            }
        }
    }

    /// Withholds a live event from the members that await a replay and that `selects` accepts, and returns their
    /// connections. If there is no memory for the event, cancels their replays instead, and returns no connections.
    /// `id` is the id of the event's copy in the room's history.
    pub(crate) fn withhold(
        &mut self,
        id: ByteString,
        message: Message<'_>,
        selects: impl Fn(&G, &SocketRef) -> bool,
    ) -> Vec<ConnKey> {
        let gateway = &*self.gateway;
        let sockets = gateway.workers().waits.awaiting_replay(self.room);
        let sockets = sockets.filter(|it| gateway.members().is_in(it, self.room.room()) && selects(gateway, it));
        let mut keys = Vec::from_iter(sockets.map(|socket| socket.key));
        self.gateway.workers_mut().waits.pass(self.room, &mut keys);
        if keys.is_empty() || self.gateway.workers().waits.is_full() {
            self.overflow(&keys);
            return Vec::new();
        }
        for socket in self.gateway.workers_mut().waits.withhold(self.room, &keys, id, message, self.now) {
            Tracker::new(self.gateway, self.now).note_withheld(&socket, self.room);
        }
        keys
    }

    /// Cancels the pending replays of the connections `keys`, because there is no memory to withhold another event.
    pub(super) fn overflow(&mut self, keys: &[ConnKey]) {
        for key in keys {
            self.cancel(*key, ReplayResult::Overflow);
        }
    }

    /// Withholds a message from the members that still await their replay, and adds them to `frame.except`. This is the
    /// variant of `withhold` for a message that arrives from the room's owner instead of a worker's link.
    pub(crate) fn withhold_frame(&mut self, frame: &mut Arc<Frame>) {
        let message = Message { source: unordered_source(frame), ..Message::of_frame(frame) };
        let selects = |gateway: &G, socket: &SocketRef| !gateway.members().is_excluded(socket, &frame.except);
        for key in self.withhold(frame.id.clone(), message, selects) {
            let socket = self.gateway.clients().socket_in(key, self.room.namespace());
            Arc::make_mut(frame).except.extend(socket.map(|socket| socket.socket));
        }
    }

    /// Cancels a connection's pending replay, if it has one, and sends the live events that were withheld for it.
    pub(crate) fn cancel(&mut self, key: ConnKey, why: ReplayResult) {
        if let Some(wait) = self.gateway.workers().waits.replay(self.room, key) {
            let why = if why == ReplayResult::Left || wait.may_lose_events() { why } else { ReplayResult::Sent };
            self.gateway.workers_mut().order.sequencer_mut().remove_joiner(self.room, key);
            self.skip(key, why);
        }
    }

    /// Handles a read of the room's last `count` messages: sends the replays that are due, or reads further back if
    /// they need more. Only `history.frames[..past]` count as old, because the rest will be delivered live.
    pub(crate) fn complete(&mut self, count: usize, history: &History, past: usize) {
        self.complete_probe(count, history, past);
        let old = self.old(history, past);
        if old.len() < self.needed() && history.frames.len() >= count {
            return self.read(count.saturating_mul(4));
        }
        for key in Vec::from_iter(self.gateway.workers().waits.due(self.room, self.now).map(|(key, _)| key)) {
            let Some((socket, wait)) = self.gateway.workers().waits.joined(self.room, key) else { continue };
            let (socket, is_returning) = (socket.clone(), wait.is_returning());
            let mut tracker = Tracker::new(self.gateway, self.now);
            let inherited = tracker.positions(&socket).filter(|_| is_returning);
            let last_shown = inherited.map_or(0, |positions| shown::last_offset(positions, &history.frames));
            self.gateway.workers_mut().order.sequencer_mut().note_shown(self.room, key, old.iter().copied());
            self.finish(key, &old[old.partition_point(|frame| frame.n <= last_shown)..]);
            self.note_shown(&socket, history, &old);
        }
    }

    /// Updates a socket's recovery token to cover the room's `old` events, which the client has now received or had
    /// sent itself. A replay after a reconnect then omits them.
    fn note_shown(&mut self, socket: &SocketRef, history: &History, old: &[&Frame]) {
        let members = self.gateway.members();
        let Some(newest) = old.last().filter(|_| members.is_in(socket, self.room.room())) else { return };
        let (at, is_own) =
            (Position { lineage: newest.lineage, n: newest.n }, members.is_excluded(socket, &newest.except));
        let mut tracker = Tracker::new(self.gateway, self.now);
        let Some(positions) = tracker.positions(socket) else { return };
        let is_covered = positions.of(room_hash(self.room, at.lineage)) >= at.n;
        // A recovery token loses a room's offset when the room's history gets a new epoch. So record an event of an
        // earlier epoch as a bookmark: a hash of the event's position, which the token keeps.
        if at.lineage != history.lineage || !(is_covered || is_own) {
            shown::set_bookmark(positions, self.room, at);
        }
        if is_own && !is_covered {
            tracker.send_token(socket, Some((self.room, at)));
        }
    }

    /// Sends an updated recovery token to the members that a stored event excludes, usually its sender. Otherwise such
    /// a client would get the event in a replay after reconnecting, because its new socket id is not excluded.
    pub(crate) fn note_excepted(&mut self, frame: &Frame) {
        for id in frame.exceptions() {
            let Some(socket) = self.gateway.clients().find_socket(id) else { continue };
            let wait = self.gateway.workers().waits.replay(self.room, socket.key);
            if wait.is_none_or(PendingReplay::has_no_past) && self.gateway.members().is_in(&socket, self.room.room()) {
                Tracker::new(self.gateway, self.now).send_token(&socket, Message::of_frame(frame).stored);
            }
        }
    }

    fn old<'h>(&self, history: &'h History, past: usize) -> Vec<&'h Frame> {
        history.frames[..past].iter().map(Arc::as_ref).filter(|frame| self.is_replayed(frame)).collect()
    }

    /// Sends a connection its replay from `old`, and counts the result. The socket's handlers must have finished.
    fn finish(&mut self, key: ConnKey, old: &[&Frame]) {
        let result = if self.end(key, Some(old), false) { ReplayResult::Sent } else { ReplayResult::Left };
        self.gateway.env().context.metrics.worker_replays.of(result).inc();
    }

    /// How many of the room's latest events must be read for the replays that are due. That is `replay.last` plus the
    /// largest number of live events withheld from one member, because those are in the history too.
    fn needed(&self) -> usize {
        let withheld = self.gateway.workers().waits.due(self.room, self.now).map(|(_, wait)| wait.withheld().len());
        withheld.max().map_or(0, |most| most + self.gateway.env().settings.config.replay.last)
    }

    fn read(&mut self, count: usize) {
        self.gateway.workers_mut().waits.set_reading(self.room, true);
        let subscription = Subscription { room: self.room.clone(), purpose: Purpose::Replay(count) };
        self.gateway.subscribe(subscription, Want::Last(u32::try_from(count).unwrap_or(u32::MAX)), self.now);
    }

    /// Whether a stored message belongs in a replay. Not all do, because a room also stores every event from the HTTP
    /// API and the Redis bridge.
    fn is_replayed(&self, frame: &Frame) -> bool {
        let (context, config) = (&self.gateway.env().context, &self.gateway.env().settings.config.replay);
        context.workers.replay_names().selects(config, &frame.payload)
            && Duration::from_millis(clock::wall_ms().saturating_sub(frame.time_ms)) <= config.ttl
            && is_for_whole_room(frame)
    }

    fn skip(&mut self, key: ConnKey, why: ReplayResult) {
        let why = if self.end(key, None, why == ReplayResult::Left) { why } else { ReplayResult::Left };
        self.gateway.env().context.metrics.worker_replays.of(why).inc();
        if !matches!(why, ReplayResult::Sent | ReplayResult::Left | ReplayResult::Returning) {
            warn_limited!(reason = why.as_str(), "a socket has joined a room without its replay");
        }
    }

    /// Ends a connection's pending replay: sends the socket its selection of `old`, and the withheld live events. If
    /// `old` is `None`, sends nothing from before the join. Returns whether the socket is still a member.
    fn end(&mut self, key: ConnKey, old: Option<&[&Frame]>, is_leaving: bool) -> bool {
        let Some((socket, wait)) = &self.gateway.workers_mut().waits.take_replay(self.room, key) else { return false };
        if !self.gateway.members().is_in(socket, self.room.room()) {
            return false;
        }
        // A page that leaves before any stored event, such as a refused visitor, has not had the room.
        if !(is_leaving && wait.withheld().is_empty()) {
            pages::note_room(self.gateway, socket, self.room, self.now);
        }
        let (late, old) = old.map(|old| (wait.late(), self.select(socket, wait, old))).unwrap_or_default();
        self.release(socket, wait.withheld(), &old);
        late.iter().for_each(|event| self.send(socket, event.message(self.room)));
        if let Some(id) = self.gateway.rooms().find(self.room) {
            Tracker::new(self.gateway, self.now).note_history(socket, id, old.len() + late.len(), false);
        }
        true
    }

    /// Sends a socket the `old` events of its replay, which are given newest first, and the `withheld` live events.
    fn release(&mut self, socket: &SocketRef, withheld: &[Rc<Withheld>], old: &[&Frame]) {
        let mut unsent = old.iter().rev().peekable();
        for (sent, event) in (1..).zip(withheld) {
            // Interleave old and live events in the room's order: another worker's event from before the join may have
            // been stored after a live one.
            while let Some(frame) = unsent.next_if(|frame| !event.precedes(frame)) {
                self.send(socket, Message::of_frame(frame));
            }
            if sent == withheld.len() {
                Tracker::new(self.gateway, self.now).note_released(socket, self.room);
            }
            if !self.gateway.workers().waits.still_holds_back(socket.key, event) {
                self.send(socket, event.message(self.room));
            }
        }
        unsent.for_each(|frame| self.send(socket, Message::of_frame(frame)));
    }

    /// Selects a socket's replay from `old`, newest first: up to `replay.last` messages that are not withheld from the
    /// socket and do not except it.
    fn select<'f>(&self, socket: &SocketRef, wait: &PendingReplay, old: &[&'f Frame]) -> Vec<&'f Frame> {
        let (is_withheld, members) = (wait.withholds(), self.gateway.members());
        let newest = old.iter().rev().filter(|it| !is_withheld(it) && !members.is_excluded(socket, &it.except));
        newest.take(self.gateway.env().settings.config.replay.last).copied().collect()
    }

    fn send(&mut self, socket: &SocketRef, message: Message<'_>) {
        self.gateway.delivery().multicast(std::iter::once(socket.key), &socket.namespace, message);
    }
}

/// Whether a stored message excludes no room, but at most individual sockets such as its sender.
///
/// An excluded name counts as a socket id if it has that length, and the message is a worker's or was restored from a
/// backup. The id's signature is not checked here, because a restart or a restore can change the signing key.
fn is_for_whole_room(frame: &Frame) -> bool {
    let may_be_verified = frame.id.starts_with(PUBLISH_ID_PREFIX) || frame.identity() != frame.origin;
    frame.exceptions().all(|name| may_be_verified && name.len() == SOCKET_ID_CHARS)
}

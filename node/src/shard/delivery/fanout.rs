//! The hot path: appends a room's frames to its logs, and writes them to its members in as few writes as possible.
//!
//! Invariants:
//! - A member costs one system call. Nothing is allocated, queued or woken, unless the member lags, polls or is
//!   excluded from some frames.
//! - No member is removed while the members are iterated.
//! - A turn serves a limited number of members. The remaining members of a large room receive newer frames in the same
//!   write.

use std::{ops::Range, rc::Rc, sync::Arc};

use bytes::Bytes;
use mesh::{room::RoomKey, slot::Position, wire::message::Frame};
use protocol::{
    engine::{Message, frame, session::CloseReason},
    socketio::Parser,
};
use serde_json::json;
use smallvec::SmallVec;

use super::{
    epochs,
    members::Members,
    quota::{Allowance, notice_weight},
};
use crate::{
    formats::{conn_key::ConnKey, envelope, maps::OwnMap},
    metrics::{DropReason, Path},
    shard::{
        audience::EVERYONE,
        connection::{
            Connection,
            clients::Clients,
            ws_writer::{Next, Wire, WireHandle},
        },
        counters::Tally,
        disconnect::DisconnectScope,
        env::Env,
        room::{DeliveryOptions, Log, RecoverableMembers, Room, RoomId, Rooms, Skip, Stream, StreamId, listeners},
        socket_ref::SocketRef,
    },
};

mod recoverable;

/// The number of members whose state is prefetched together.
const BATCH_MEMBERS: usize = 16;

/// Up to this many bytes are copied into a connection's own output to save a system call.
pub(crate) const COPY_BYTES_MAX: usize = 16 * 1024;

/// A room with more pending bytes than this is delivered to all members in one turn, because waiting would only grow
/// its backlog.
const ROUND_BYTES: u64 = 256 * 1024;

/// The byte ranges of a log that one member must not receive, ascending and disjoint.
type Skipped = SmallVec<Range<u64>, 2>;

/// The state of one delivery pass over a stream's members.
struct Serving {
    id: StreamId,
    log: Log,
    skips: OwnMap<ConnKey, Skipped>,
    /// Whether the log contains volatile frames.
    has_volatile: bool,
    /// A log position and the messages decoded from there, cached for polling members at the same position.
    polled: Option<(u64, Vec<(u64, Message)>)>,
    new_cursors: usize,
}

/// Borrows the parts of the gateway that deliver messages to the members of rooms.
pub(crate) struct Fanout<'a> {
    pub(crate) env: &'a Env,
    pub(crate) clients: &'a mut Clients,
    pub(crate) rooms: &'a mut Rooms,
    pub(crate) tally: &'a mut Tally,
}

impl Fanout<'_> {
    /// Passes a frame from a slot to the room's listeners, and queues it for the room's members. `source` is as in
    /// [`DeliveryOptions`].
    pub(crate) fn append_frame(&mut self, frame: &Arc<Frame>, source: Option<(u64, u64)>) {
        let Some(id) = self.rooms.find(&frame.room) else { return };
        self.send_to_listeners(id, frame);
        let at = (frame.n > 0).then_some(Position { lineage: frame.lineage, n: frame.n });
        if at.is_some() {
            let path = if frame.origin.node == self.env.context.node { Path::Local } else { Path::Remote };
            self.tally.note_delivery(path, frame.time_ms);
        }
        // Messages to a namespace or a socket id are always flagged volatile between nodes, so their flag must not let
        // a slow client miss them.
        let to_room = |name: &str| name != EVERYONE && self.env.context.locate_socket(name).is_none();
        let volatile = frame.is_volatile() && to_room(frame.room.room());
        let except = Members::new(self.clients, self.rooms).expand_digests(id, &frame.except);
        self.append(id, &frame.payload, DeliveryOptions { at, source, except: &except, volatile });
    }

    /// Passes a frame to its room's listeners only.
    pub(crate) fn notify_listeners(&self, frame: &Arc<Frame>) {
        if let Some(id) = self.rooms.find(&frame.room) {
            self.send_to_listeners(id, frame);
        }
    }

    /// Passes an event that is not stored to a room's listeners only.
    pub(crate) fn notify_listeners_of(&self, room: RoomKey, payload: &Bytes) {
        if let Some(listened) = self.rooms.find(&room).and_then(|id| self.rooms.get(id)) {
            listeners::send_unstored(&listened.listeners, room, payload);
        }
    }

    fn send_to_listeners(&self, id: RoomId, frame: &Arc<Frame>) {
        if let Some(room) = self.rooms.get(id).filter(|room| !room.listeners.is_empty()) {
            let frame = epochs::public_frame(self.env, frame);
            room.listeners.iter().for_each(|listener| listener.send_frame(&frame));
        }
    }

    /// Notifies a room's members with `room:gap`, and its listeners, that they may have missed messages.
    pub(crate) fn append_gap(&mut self, id: RoomId, room: &RoomKey, stamp: Position) {
        let at = epochs::public_position(self.env, room, stamp);
        let body = json!({"room": room.room(), "epoch": envelope::epoch(at.lineage), "offset": at.n});
        let notice = envelope::notice(room.namespace(), &self.env.context.names.notice("gap"), &body);
        // The clients of workers receive only what a stock server would send.
        if !self.env.settings.config.workers.enabled {
            self.append(id, &notice, DeliveryOptions::default());
        }
        let Some(room) = self.rooms.get(id) else { return };
        room.listeners.iter().for_each(|sender| sender.send_gap(at));
        // The positions of recoverable members restart at the gap, so they must receive the earlier frames first.
        if room.recoverable().next().is_some() {
            self.deliver_room(id);
        }
    }

    /// Queues a payload for the members of a room.
    pub(crate) fn append(&mut self, id: RoomId, payload: &Bytes, delivery: DeliveryOptions<'_>) {
        if let Some(room) = self.rooms.get(id) {
            let excepted = delivery.except.iter().filter_map(|socket| self.clients.connection_of_socket(socket));
            let excepted = excepted.filter(|key| room.contains(key)).count();
            self.tally.by_name.note_broadcast(payload, room.member_count().saturating_sub(excepted));
        }
        let position = |room: &RoomKey| epochs::position_notice(self.env, room, delivery.at);
        if let Err(error) = self.rooms.append(id, payload, delivery, position) {
            tracing::warn!(%error, "skipped a message that cannot be encoded for msgpack members");
            self.tally.dropped.push(DropReason::Mesh);
        }
        if let Some(reset) = self.env.settings.offset_reset(payload) {
            self.append(id, &reset, DeliveryOptions { except: delivery.except, ..DeliveryOptions::default() });
        }
    }

    /// Delivers pending room messages to as many members as `allowance` permits in this turn.
    pub(crate) fn deliver_rooms(&mut self, allowance: &mut Allowance) {
        while let Some(limit) = allowance.members()
            && let Some(stream) = self.rooms.next_behind()
        {
            let bytes = self.rooms.pending_bytes(stream);
            let has_notices = self.rooms.stream(stream).is_some_and(Stream::has_pending_notices);
            let weight = if has_notices { notice_weight(bytes) } else { (bytes <= ROUND_BYTES).then_some(1) };
            let served = self.serve_members(stream, weight.map_or(usize::MAX, |weight| limit.div_ceil(weight)));
            allowance.spend(served.unwrap_or(0) * weight.unwrap_or(1));
            self.rooms.served(stream);
        }
        for room in self.rooms.take_dirty_recoverable() {
            let Some(members) = self.rooms.recoverable_mut(room) else { continue };
            let batch = match members.notice_bytes().and_then(|bytes| notice_weight(bytes as u64)) {
                // Other rooms may use up every turn's allowance, so one member is served regardless.
                Some(weight) => {
                    let batch = members.take_next(allowance.members().map_or(1, |limit| limit.div_ceil(weight)));
                    allowance.spend(batch.members.len() * weight);
                    batch
                }
                None => members.take_all(),
            };
            recoverable::deliver(self, room, &batch);
            self.rooms.served_recoverable(room);
        }
    }

    /// Delivers one room's pending messages to all its members now.
    pub(crate) fn deliver_room(&mut self, room: RoomId) {
        for stream in self.streams_of(room) {
            // Repeat, because messages appended during a pass over the members need another pass.
            while self.serve_members(stream, usize::MAX).is_some() {}
        }
        if let Some(batch) = self.rooms.recoverable_mut(room).map(RecoverableMembers::take_all) {
            recoverable::deliver(self, room, &batch);
        }
    }

    /// Delivers one room's pending messages to one member now. Every join and leave calls this, so its cost must not
    /// depend on the other members.
    pub(crate) fn deliver_member(&mut self, room: RoomId, member: ConnKey) {
        for stream in self.streams_of(room) {
            let Some(mut serving) = self.lend_log(stream) else { continue };
            if let Some(given) = self.rooms.take_member(stream, &member, serving.log.end()) {
                serving.skips = self.skips_by_member(stream, given, |key| *key == member);
                self.serve(member, given, &mut serving);
            }
            self.rooms.give_back(stream, serving.log, serving.new_cursors, false);
        }
        if let Some(batch) = self.rooms.recoverable_mut(room).map(|members| members.take_members(&[member])) {
            recoverable::deliver(self, room, &batch);
        }
    }

    /// As `deliver_member` for several members, but few bytes are only added to a member's own output, so that they
    /// leave in one write with what follows. `members` must be sorted.
    pub(crate) fn queue_for_members(&mut self, room: RoomId, members: &[ConnKey]) {
        for stream in self.streams_of(room) {
            let Some(mut serving) = self.lend_log(stream) else { continue };
            let end = serving.log.end();
            let take = |member: &ConnKey| Some((*member, self.rooms.take_member(stream, member, end)?));
            let behind: SmallVec<(ConnKey, u64), 1> = members.iter().filter_map(take).collect();
            // This can run once per packet, so its cost must not depend on what only other members have pending.
            let from = behind.iter().map(|(_, given)| *given).min().unwrap_or(end);
            serving.skips = self.skips_by_member(stream, from, |key| members.binary_search(key).is_ok());
            for (member, given) in behind {
                if end - given > COPY_BYTES_MAX as u64 {
                    self.serve(member, given, &mut serving);
                } else {
                    self.serve_slow(member, given, &mut serving);
                    self.flush_if_large(member);
                }
            }
            self.rooms.give_back(stream, serving.log, serving.new_cursors, false);
        }
        if let Some(batch) = self.rooms.recoverable_mut(room).map(|recoverable| recoverable.take_members(members)) {
            recoverable::deliver(self, room, &batch);
        }
    }

    /// Writes a WebSocket's own output before the end of the turn if it has grown large.
    pub(crate) fn flush_if_large(&mut self, key: ConnKey) {
        let wire = self.clients.get_mut(key).and_then(Connection::websocket);
        if wire.is_some_and(|wire| wire.own().len() > COPY_BYTES_MAX) {
            self.clients.flush(self.env, key, self.tally);
        }
    }

    /// Delivers the queued frames of a socket's rooms to it now, so that the next packet to it cannot overtake them.
    /// With `DisconnectScope::Connection`, does so for all sockets of its connection.
    pub(crate) fn deliver_socket(&mut self, socket_ref: &SocketRef, scope: DisconnectScope) {
        for room in Members::new(self.clients, self.rooms).undelivered_rooms(socket_ref, scope) {
            self.deliver_member(room, socket_ref.key);
        }
    }

    /// Moves a connection that has upgraded to a compressing WebSocket to the compressed streams of its rooms.
    pub(crate) fn start_compressing(&mut self, key: ConnKey) {
        let Some(connection) = self.clients.get(key) else { return };
        let Some(window) = connection.window() else { return };
        let rooms: Vec<RoomId> = connection.sockets.iter().flat_map(|socket| &socket.rooms).copied().collect();
        for id in rooms {
            self.deliver_member(id, key);
            if let Some(room) = self.rooms.get_mut(id) {
                room.set_window(key, window);
            }
        }
    }

    /// Resumes writing to a lagging WebSocket that has become writable.
    pub(crate) fn handle_writable(&mut self, key: ConnKey, handle: &Rc<WireHandle>) {
        if let Some(wire) = self.clients.get_by_websocket(key, handle).and_then(|connection| connection.wire.as_mut()) {
            let next = wire.catch_up(self.rooms, self.env.burst_bytes(), self.tally);
            self.clients.after_write(key, next);
        }
    }

    fn streams_of(&self, room: RoomId) -> impl Iterator<Item = StreamId> + use<> {
        let forms = self.rooms.get(room).map(Room::encodings).unwrap_or_default();
        forms.into_iter().map(move |form| StreamId { room, encoding: form })
    }

    /// Serves up to `limit` members of a stream. Returns how many were served, or `None` if all members are up to date.
    fn serve_members(&mut self, id: StreamId, limit: usize) -> Option<usize> {
        let mut serving = self.lend_log(id)?;
        serving.skips = self.skips_by_member(id, 0, |_| true);
        let mut served = 0;
        let mut batch = SmallVec::<_, BATCH_MEMBERS>::new();
        loop {
            let members = self.rooms.next_members(id, serving.log.end());
            batch.extend(members.take(BATCH_MEMBERS.min(limit - served)));
            if batch.is_empty() {
                break;
            }
            served += batch.len();
            self.prefetch(&batch);
            for (member, given) in batch.drain(..) {
                self.serve(member, given, &mut serving);
            }
        }
        self.rooms.give_back(id, serving.log, serving.new_cursors, served < limit);
        Some(served)
    }

    /// Prefetches the state that writing to these members needs. Kernel work has evicted it from the CPU cache since
    /// the last message. Here the cache misses overlap; between system calls each would stall separately.
    fn prefetch(&self, members: &[(ConnKey, u64)]) {
        members.iter().filter_map(|(member, _)| self.clients.get(*member)?.wire.as_ref()).for_each(Wire::prefetch);
    }

    /// Borrows a stream's log. The caller must set the skips and return the log. Returns `None` if all members are up
    /// to date.
    fn lend_log(&mut self, id: StreamId) -> Option<Serving> {
        let (log, deliveries) = self.rooms.lend(id)?;
        self.tally.deliveries += deliveries;
        let has_volatile = self.rooms.stream(id).is_some_and(|stream| !stream.volatile().is_empty());
        Some(Serving { id, log, skips: OwnMap::default(), has_volatile, polled: None, new_cursors: 0 })
    }

    /// Sends a member the log from position `given` to the end.
    ///
    /// Inlined down to the system call, because the CPU mispredicts function returns after a system call.
    #[inline(always)]
    fn serve(&mut self, member: ConnKey, given: u64, serving: &mut Serving) {
        let Serving { id, log, skips, has_volatile, new_cursors, .. } = serving;
        if (skips.is_empty() || !skips.contains_key(&member))
            && let Some(wire) = self.clients.get_mut(member).and_then(Connection::websocket)
            && !(*has_volatile && wire.lags())
            && let Some(bytes) = log.get(given..log.end())
        {
            let burst_bytes = self.env.burst_bytes();
            let (next, cursor) = wire.write_turn((*id, given, bytes), burst_bytes, self.tally);
            *new_cursors += usize::from(cursor);
            return self.clients.after_write(member, next);
        }
        self.serve_slow(member, given, serving);
    }

    /// As `serve`, for a member that polls or skips some frames.
    fn serve_slow(&mut self, member: ConnKey, given: u64, serving: &mut Serving) {
        let skipped = self.skipped_by(member, given, serving);
        let Serving { id, log, polled, new_cursors, .. } = serving;
        let Some(connection) = self.clients.get_mut(member) else { return };
        let Some(bytes) = log.get(given..log.end()) else { return };
        let burst_bytes = self.env.burst_bytes();
        self.tally.skipped += skipped.len() as u64;
        match connection.websocket() {
            Some(wire) if wire.lags() || bytes.len() as u64 > ROUND_BYTES => {
                for (from, piece) in pieces(log, given, &skipped) {
                    let (next, cursor) = wire.write_turn((*id, from, piece), burst_bytes, self.tally);
                    *new_cursors += usize::from(cursor);
                    if !matches!(next, Next::Nothing) {
                        return self.clients.after_write(member, next);
                    }
                }
            }
            // Concatenated, so that the pieces take one write.
            Some(wire) => pieces(log, given, &skipped).for_each(|(_, piece)| wire.own().extend_from_slice(piece)),
            None => {
                if polled.as_ref().is_none_or(|(from, _)| *from != given) {
                    *polled = Some((given, split(bytes, given, id.encoding.parser)));
                }
                let messages = polled.iter().flat_map(|(_, messages)| messages);
                for (_, message) in messages.filter(|(at, _)| !is_skipped(&skipped, *at)) {
                    connection.session.send(message.clone());
                }
                if connection.polls_too_slowly(burst_bytes) {
                    self.clients.mark_broken(member, CloseReason::SlowConsumer);
                }
            }
        }
        self.clients.mark_dirty(member);
    }

    /// The frames from `given` on that a member skips: those that exclude it, and volatile ones if its queue is full.
    fn skipped_by(&mut self, member: ConnKey, given: u64, serving: &Serving) -> Skipped {
        let is_due = |bytes: &&Range<u64>| bytes.start >= given;
        let mut skipped: Skipped = serving.skips.get(&member).into_iter().flatten().filter(is_due).cloned().collect();
        let bytes = serving.log.get(given..serving.log.end()).map_or(0, <[u8]>::len);
        let queue_bytes = self.env.queue_bytes();
        if serving.has_volatile
            && self.clients.get(member).is_some_and(|connection| connection.is_full(bytes, queue_bytes))
            && let Some(stream) = self.rooms.stream(serving.id)
        {
            let left_out = skipped.len();
            if let Some(probe) = self.clients.traced().probe(member) {
                let dropped =
                    stream.volatile().iter().filter(is_due).filter(|bytes| !is_skipped(&skipped, bytes.start));
                for frames in dropped.filter_map(|bytes| serving.log.get(bytes.clone())) {
                    probe.show_skipped(frames, serving.id.encoding.parser);
                }
            }
            skipped.extend(stream.volatile().iter().filter(is_due).cloned());
            skipped.sort_by_key(|bytes| bytes.start);
            skipped.dedup();
            self.tally.missed += (skipped.len() - left_out) as u64;
        }
        skipped
    }

    /// Maps each excluded member that is `wanted` to the parts of a stream's log, from `from` on, that it must skip.
    fn skips_by_member(&self, id: StreamId, from: u64, wanted: impl Fn(&ConnKey) -> bool) -> OwnMap<ConnKey, Skipped> {
        let mut skips: OwnMap<ConnKey, Skipped> = OwnMap::default();
        let Some(room) = self.rooms.get(id.room) else { return skips };
        let Some(stream) = room.stream(id.encoding) else { return skips };
        let members = Members::new(self.clients, self.rooms);
        let first = stream.skips().partition_point(|skip| skip.bytes.start < from);
        for Skip { except, bytes } in &stream.skips()[first..] {
            let mut skip = |key: &ConnKey| {
                if wanted(key) && stream.contains(key) {
                    skips.entry(*key).or_default().push(bytes.clone());
                }
            };
            except.iter().for_each(|name| members.for_each_named(room.key.namespace(), name, &mut skip));
        }
        skips.values_mut().for_each(|skipped| skipped.dedup());
        skips
    }
}

/// The parts of a log from `given` on that are not skipped, each with its start position.
fn pieces<'a>(log: &'a Log, given: u64, skipped: &'a Skipped) -> impl Iterator<Item = (u64, &'a [u8])> {
    let (begins, ends) = (skipped.iter().map(|skip| skip.start), skipped.iter().map(|skip| skip.end));
    let between = std::iter::once(given).chain(ends).zip(begins.chain([log.end()]));
    between.filter(|(from, to)| from < to).filter_map(|(from, to)| Some((from, log.get(from..to)?)))
}

fn is_skipped(skipped: &Skipped, at: u64) -> bool {
    skipped.get(skipped.partition_point(|bytes| bytes.end <= at)).is_some_and(|bytes| bytes.contains(&at))
}

/// Splits log bytes that start at `given` into messages with their start positions, for polling members.
fn split(bytes: &[u8], given: u64, parser: Parser) -> Vec<(u64, Message)> {
    let bytes = Bytes::copy_from_slice(bytes);
    let mut messages = frame::messages(&bytes);
    let mut split = Vec::new();
    loop {
        let at = given + (bytes.len() - messages.remaining()) as u64;
        match messages.next() {
            Some(Ok(message)) => split.push((at, parser.polled(message))),
            // An error means that a peer framed the payload differently, so the rest cannot be decoded either.
            Some(Err(_)) | None => return split,
        }
    }
}

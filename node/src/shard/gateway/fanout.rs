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
use mesh::{room::RoomKey, slot::Stamp, wire::message::Frame};
use protocol::{
    engine::{Message, frame, session::CloseReason},
    socketio::Parser,
};
use serde_json::json;
use smallvec::SmallVec;

use super::{
    clients::{Asker, Clients},
    env::Env,
    epochs,
    members::{EVERYONE, Members},
    outgoing::Outgoing,
    quota::Allowance,
};
use crate::{
    metrics::{DropReason, Path},
    shard::{
        commands::Leaving,
        connection::Connection,
        counters::Tally,
        room::{Log, Room, RoomId, Rooms, Saying, Skip, StreamId},
        ws_writer::{Line, Next, Wire},
    },
    util::{
        conn_key::{ConnKey, OwnMap},
        envelope,
    },
};

mod recoverable;

/// Members whose memory is fetched together.
const BATCH_MEMBERS: usize = 16;

/// A room that has more than this for members is given to all of them in one turn: while it waited, it would only get more.
const ROUND_BYTES: u64 = 256 * 1024;

/// Frames of a log that one member does not get: they rise, and do not overlap.
type Skipped = SmallVec<[Range<u64>; 2]>;

/// A stream as its members are served from it.
struct Serving {
    id: StreamId,
    log: Log,
    skips: OwnMap<ConnKey, Skipped>,
    /// Some of it is volatile.
    has_volatile: bool,
    /// What members that poll get who were all equally far, and how far that was.
    polled: Option<(u64, Vec<(u64, Message)>)>,
    new_cursors: usize,
}

/// A view for delivering to the members of rooms.
pub(crate) struct Fanout<'a> {
    pub(super) env: &'a Env,
    pub(super) clients: &'a mut Clients,
    pub(super) rooms: &'a mut Rooms,
    pub(super) outgoing: &'a mut Outgoing,
    pub(super) tally: &'a mut Tally,
}

impl Fanout<'_> {
    /// Passes a frame from a slot to the room's listeners, and queues it for the room's members.
    pub(super) fn append_frame(&mut self, frame: &Arc<Frame>) {
        let Some(id) = self.rooms.find(&frame.room) else { return };
        if let Some(room) = self.rooms.get(id).filter(|room| !room.ears.is_empty()) {
            let frame = epochs::public_frame(self.env, frame);
            room.ears.iter().for_each(|ear| ear.send_frame(&frame));
        }
        // Earlier presence notices must not be overtaken.
        if let Some(notices) = self.rooms.notices_of(id) {
            self.deliver_room(notices);
        }
        let at = (frame.n > 0).then_some(Stamp { lineage: frame.lineage, n: frame.n });
        if at.is_some() {
            let path = if frame.origin.node == self.env.context.node { Path::Local } else { Path::Remote };
            self.tally.note_stamp(path, frame.time_ms);
        }
        // Messages to a namespace or a socket id always travel as volatile, so there the flag does not permit a drop.
        let to_room = |name: &str| name != EVERYONE && self.env.locate_socket(name).is_none();
        let volatile = frame.is_volatile() && to_room(frame.room.room());
        let except = Members::new(self.clients, self.rooms).expand_digests(id, &frame.except);
        self.append(id, &frame.payload, Saying { at, except: &except, volatile });
    }

    /// Notifies a room's members with `room:gap`, and its listeners, that they may have missed messages.
    pub(super) fn append_gap(&mut self, id: RoomId, room: &RoomKey, stamp: Stamp) {
        let at = epochs::public_position(self.env, room, stamp);
        let body = json!({"room": room.room(), "epoch": envelope::epoch(at.lineage), "offset": at.n});
        let notice = envelope::notice(room.namespace(), &self.env.context.names.notice("gap"), &body);
        self.append(id, &notice, Saying::default());
        let Some(room) = self.rooms.get(id) else { return };
        room.ears.iter().for_each(|ear| ear.send_gap(at));
        // The positions of recoverable members restart at the gap, so they must receive the earlier frames first.
        if room.marked().next().is_some() {
            self.deliver_room(id);
        }
    }

    /// Queues a payload for the members of a room.
    pub(super) fn append(&mut self, id: RoomId, payload: &Bytes, saying: Saying<'_>) {
        let position = |room: &RoomKey| epochs::position_notice(self.env, room, saying.at);
        if let Err(error) = self.rooms.append(id, payload, saying, position) {
            tracing::warn!(%error, "left out a message that msgpack members could not have read");
            self.tally.dropped.push(DropReason::Mesh);
        }
    }

    /// Delivers what rooms said, as far as the turn may.
    pub(super) fn deliver_rooms(&mut self, allowance: &mut Allowance) {
        while let Some(most) = allowance.members()
            && let Some(stream) = self.rooms.next_behind()
        {
            let most = if self.rooms.waits_with(stream) > ROUND_BYTES { usize::MAX } else { most };
            allowance.spend(self.serve_members(stream, most).unwrap_or(0));
            self.rooms.served(stream);
        }
        for room in self.rooms.take_dirty_marked() {
            recoverable::deliver(self, room);
        }
    }

    /// Delivers what one room said to all of its members now.
    pub(super) fn deliver_room(&mut self, room: RoomId) {
        for stream in self.streams_of(room) {
            // What was said during a round needs another one.
            while self.serve_members(stream, usize::MAX).is_some() {}
        }
        recoverable::deliver(self, room);
    }

    /// Delivers what one room said to one of its members now.
    pub(super) fn deliver_member(&mut self, room: RoomId, member: ConnKey) {
        for stream in self.streams_of(room) {
            let Some(mut serving) = self.begin_serving(stream) else { continue };
            if let Some(given) = self.rooms.take_member(stream, &member, serving.log.end()) {
                self.serve(member, given, &mut serving);
            }
            self.rooms.give_back(stream, serving.log, serving.new_cursors, false);
        }
        recoverable::deliver(self, room);
    }

    /// Delivers the queued frames of a socket's rooms to it now, so that the next packet to it cannot overtake them.
    /// With `Leaving::Connection`, does so for all sockets of its connection.
    pub(crate) fn deliver_socket(&mut self, asker: &Asker, scope: Leaving) {
        for room in Members::new(self.clients, self.rooms).rooms_left_by(asker, scope) {
            self.deliver_member(room, asker.key);
        }
    }

    /// Resumes writing to a lagging WebSocket that has become writable. Returns whether it still lags.
    pub(crate) fn handle_writable(&mut self, key: ConnKey, line: &Rc<Line>) -> bool {
        let Some(wire) = self.clients.get_by_websocket(key, line).and_then(|connection| connection.wire.as_mut())
        else {
            return false;
        };
        let next = wire.catch_up(self.rooms, self.env.queue_bytes(), self.tally);
        let still_lags = matches!(next, Next::Nothing) && wire.lags();
        self.clients.after_write(key, next, self.outgoing);
        still_lags
    }

    fn streams_of(&self, room: RoomId) -> impl Iterator<Item = StreamId> + use<> {
        let forms = self.rooms.get(room).map(Room::forms).unwrap_or_default();
        forms.into_iter().map(move |form| StreamId { room, form })
    }

    /// Serves the next members of a stream, `most` at most; how many they were, or `None` if everybody has everything.
    fn serve_members(&mut self, id: StreamId, most: usize) -> Option<usize> {
        let mut serving = self.begin_serving(id)?;
        let mut served = 0;
        let mut batch = SmallVec::<[_; BATCH_MEMBERS]>::new();
        loop {
            let members = std::iter::from_fn(|| self.rooms.next_member(id, serving.log.end()));
            batch.extend(members.take(BATCH_MEMBERS.min(most - served)));
            if batch.is_empty() {
                break;
            }
            served += batch.len();
            self.warm(&batch);
            for (member, given) in batch.drain(..) {
                self.serve(member, given, &mut serving);
            }
        }
        self.rooms.give_back(id, serving.log, serving.new_cursors, served < most);
        Some(served)
    }

    /// Reads what a write to these members will. The kernel's work has pushed it out of the processor's cache since the last message;
    /// here the misses overlap, between two system calls each is waited for alone.
    fn warm(&self, members: &[(ConnKey, u64)]) {
        members.iter().filter_map(|(member, _)| self.clients.get(*member)?.wire.as_ref()).for_each(Wire::warm);
    }

    /// Whoever begins has to give the log back. `None` if everybody has everything.
    fn begin_serving(&mut self, id: StreamId) -> Option<Serving> {
        let (log, deliveries) = self.rooms.lend(id)?;
        let skips = self.who_skips(id);
        self.tally.deliveries += deliveries;
        let has_volatile = self.rooms.stream(id).is_some_and(|stream| !stream.volatile().is_empty());
        Some(Serving { id, log, skips, has_volatile, polled: None, new_cursors: 0 })
    }

    /// Gives a member, who was given everything up to `given`, the rest.
    ///
    /// It is one piece with its caller down to the system call: after that the processor predicts no return.
    #[inline(always)]
    fn serve(&mut self, member: ConnKey, given: u64, serving: &mut Serving) {
        let Serving { id, log, skips, has_volatile, new_cursors, .. } = serving;
        if (skips.is_empty() || !skips.contains_key(&member))
            && let Some(wire) = self.clients.get_mut(member).and_then(Connection::direct)
            && !(*has_volatile && wire.lags())
            && let Some(bytes) = log.get(given..log.end())
        {
            let queue_bytes = self.env.queue_bytes();
            let (next, cursor) = wire.write_turn((*id, given, bytes), queue_bytes, self.tally);
            *new_cursors += usize::from(cursor);
            return self.clients.after_write(member, next, self.outgoing);
        }
        self.serve_apart(member, given, serving);
    }

    /// As `serve`, for a member that polls or skips some frames.
    fn serve_apart(&mut self, member: ConnKey, given: u64, serving: &mut Serving) {
        let skipped = self.skipped_by(member, given, serving);
        let Serving { id, log, polled, new_cursors, .. } = serving;
        let Some(connection) = self.clients.get_mut(member) else { return };
        let Some(bytes) = log.get(given..log.end()) else { return };
        let queue_bytes = self.env.queue_bytes();
        self.tally.skipped += skipped.len() as u64;
        match connection.direct() {
            Some(wire) if wire.lags() => {
                for (from, piece) in pieces(log, given, &skipped) {
                    let (next, cursor) = wire.write_turn((*id, from, piece), queue_bytes, self.tally);
                    *new_cursors += usize::from(cursor);
                    if !matches!(next, Next::Nothing) {
                        return self.clients.after_write(member, next, self.outgoing);
                    }
                }
            }
            // Concatenated, so that the pieces take one write.
            Some(wire) => pieces(log, given, &skipped).for_each(|(_, piece)| wire.own().extend_from_slice(piece)),
            None => {
                if polled.as_ref().is_none_or(|(from, _)| *from != given) {
                    *polled = Some((given, split(bytes, given, id.form.parser)));
                }
                let messages = polled.iter().flat_map(|(_, messages)| messages);
                for (_, message) in messages.filter(|(at, _)| !is_skipped(&skipped, *at)) {
                    connection.session.send(message.clone());
                }
                if connection.polls_too_slowly(queue_bytes) {
                    self.clients.mark_broken(member, CloseReason::SlowConsumer);
                }
            }
        }
        self.clients.mark_dirty(member);
    }

    /// What a member does not get from `given` on: what is not for it and, if its queue is full, what is volatile.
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
            skipped.extend(stream.volatile().iter().filter(is_due).cloned());
            skipped.sort_by_key(|bytes| bytes.start);
            skipped.dedup();
            self.tally.missed += (skipped.len() - left_out) as u64;
        }
        skipped
    }

    /// Which members must not get which parts of a stream's log.
    fn who_skips(&self, id: StreamId) -> OwnMap<ConnKey, Skipped> {
        let mut skips: OwnMap<ConnKey, Skipped> = OwnMap::default();
        let Some(room) = self.rooms.get(id.room) else { return skips };
        let Some(stream) = room.stream(id.form) else { return skips };
        let members = Members::new(self.clients, self.rooms);
        for Skip { except, bytes } in stream.skips() {
            let mut skip = |key: &ConnKey| {
                if stream.contains(key) {
                    skips.entry(*key).or_default().push(bytes.clone());
                }
            };
            except.iter().for_each(|name| members.for_each_named(room.key.namespace(), name, &mut skip));
        }
        skips.values_mut().for_each(|skipped| skipped.dedup());
        skips
    }
}

/// What a log has from `given` on and is not skipped, each piece with where it starts.
fn pieces<'a>(log: &'a Log, given: u64, skipped: &'a Skipped) -> impl Iterator<Item = (u64, &'a [u8])> {
    let (begins, ends) = (skipped.iter().map(|skip| skip.start), skipped.iter().map(|skip| skip.end));
    let between = std::iter::once(given).chain(ends).zip(begins.chain([log.end()]));
    between.filter(|(from, to)| from < to).filter_map(|(from, to)| Some((from, log.get(from..to)?)))
}

fn is_skipped(skipped: &Skipped, at: u64) -> bool {
    skipped.get(skipped.partition_point(|bytes| bytes.end <= at)).is_some_and(|bytes| bytes.contains(&at))
}

/// The messages of a log from `given` on and where each starts, for members that poll.
fn split(bytes: &[u8], given: u64, parser: Parser) -> Vec<(u64, Message)> {
    let bytes = Bytes::copy_from_slice(bytes);
    let mut messages = frame::messages(&bytes);
    let mut split = Vec::new();
    loop {
        let at = given + (bytes.len() - messages.remaining()) as u64;
        match messages.next() {
            Some(Ok(message)) => split.push((at, parser.polled(message))),
            // The payload came from a peer that does not frame as we do: what is left of it cannot be read.
            Some(Err(_)) | None => return split,
        }
    }
}

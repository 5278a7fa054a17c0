//! The hot path: what a room said, to all of its members here, in as few writes as possible.
//!
//! Invariants: per member there is one system call, nothing is allocated, queued or woken; only a member
//! that lags, polls, or is left out of part of it costs more; nobody is removed while the members are walked. A turn serves a
//! limited number of members: those of a large room who are still to come get what was said meanwhile in the same write.

use std::{ops::Range, rc::Rc};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::room::RoomKey;
use protocol::{
    engine::{Message, frame, session::CloseReason},
    socketio::Parser,
};
use smallvec::SmallVec;

use super::{Gateway, Task, quota::Allowance};
use crate::{
    metrics::DropReason,
    shard::{
        connection::Connection,
        room::{Log, Room, RoomId, Rooms, Skip, StreamId},
        ws_writer::{Line, Next, Wire},
    },
    util::conn_key::{ConnKey, OwnMap},
};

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

impl Gateway {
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
            self.deliver_marked(room);
        }
    }

    /// Delivers what one room said to all of its members now.
    pub(super) fn deliver_room(&mut self, room: RoomId) {
        for stream in self.streams_of(room) {
            // What was said during a round needs another one.
            while self.serve_members(stream, usize::MAX).is_some() {}
        }
        self.deliver_marked(room);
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
        self.deliver_marked(room);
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
        members.iter().filter_map(|(member, _)| self.connections.get(*member)?.wire.as_ref()).for_each(Wire::warm);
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
            && let Some(wire) = self.connections.get_mut(member).and_then(Connection::direct)
            && !(*has_volatile && wire.lags())
            && let Some(bytes) = log.get(given..log.end())
        {
            let queue_bytes = self.settings.config.limits.queue_bytes.bytes();
            let (next, cursor) = wire.write_turn((*id, given, bytes), queue_bytes, &mut self.tally);
            *new_cursors += usize::from(cursor);
            return follow(member, next, &mut self.tasks, &mut self.broken);
        }
        self.serve_apart(member, given, serving);
    }

    /// As `serve`, for a member that polls or does not get all of it.
    fn serve_apart(&mut self, member: ConnKey, given: u64, serving: &mut Serving) {
        let skipped = self.skipped_by(member, given, serving);
        let Serving { id, log, polled, new_cursors, .. } = serving;
        let Some(connection) = self.connections.get_mut(member) else { return };
        let Some(bytes) = log.get(given..log.end()) else { return };
        let queue_bytes = self.settings.config.limits.queue_bytes.bytes();
        self.tally.skipped += skipped.len() as u64;
        match connection.direct() {
            Some(wire) if wire.lags() => {
                for (from, piece) in pieces(log, given, &skipped) {
                    let (next, cursor) = wire.write_turn((*id, from, piece), queue_bytes, &mut self.tally);
                    *new_cursors += usize::from(cursor);
                    if !matches!(next, Next::Nothing) {
                        return follow(member, next, &mut self.tasks, &mut self.broken);
                    }
                }
            }
            // Put together, so that they are one write.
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
                    self.broken.push((member, CloseReason::SlowConsumer));
                }
            }
        }
        if !std::mem::replace(&mut connection.dirty, true) {
            self.dirty.push(member);
        }
    }

    /// What a member does not get from `given` on: what is not for it and, if its queue is full, what is volatile.
    fn skipped_by(&mut self, member: ConnKey, given: u64, serving: &Serving) -> Skipped {
        let is_due = |bytes: &&Range<u64>| bytes.start >= given;
        let mut skipped: Skipped = serving.skips.get(&member).into_iter().flatten().filter(is_due).cloned().collect();
        let bytes = serving.log.get(given..serving.log.end()).map_or(0, <[u8]>::len);
        let queue_bytes = self.settings.config.limits.queue_bytes.bytes();
        if serving.has_volatile
            && self.connections.get(member).is_some_and(|connection| connection.is_full(bytes, queue_bytes))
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
        for Skip { except, bytes } in stream.skips() {
            let mut skip = |key: &ConnKey| {
                if stream.contains(key) {
                    skips.entry(*key).or_default().push(bytes.clone());
                }
            };
            except.iter().for_each(|name| self.each_called(room.key.namespace(), name, &mut skip));
        }
        skips.values_mut().for_each(|skipped| skipped.dedup());
        skips
    }

    /// The connections here that a name stands for: that of the socket called so, or those of a room's members.
    pub(super) fn each_called(&self, namespace: &str, name: &ByteString, each: &mut impl FnMut(&ConnKey)) {
        match self.sockets.get(name) {
            // The same connection may be here as another socket, of another namespace.
            Some(key) if self.is_called(*key, namespace, name) => each(key),
            Some(_) => {}
            None => members_of(&self.rooms, namespace, name).for_each(each),
        }
    }

    fn is_called(&self, key: ConnKey, namespace: &str, id: &str) -> bool {
        self.connections
            .get(key)
            .and_then(|connection| connection.socket(namespace))
            .is_some_and(|socket| socket.id == id)
    }

    /// Ends the turn of every connection that was given something.
    pub(super) fn flush_connections(&mut self, now: std::time::Instant) {
        for key in std::mem::take(&mut self.dirty) {
            let Some(connection) = self.connections.get_mut(key) else { continue };
            connection.dirty = false;
            if connection.polls() {
                self.drive(key, now);
            }
            self.flush_connection(key);
        }
        while let Some((key, reason)) = self.broken.pop() {
            if reason == CloseReason::TransportError {
                self.lose_websocket(key, false, now);
            } else if self.connections.get(key).is_some() {
                self.tally.dropped.push(DropReason::SlowConsumer);
                self.close(key, reason, now);
            }
        }
    }

    /// Writes what waits for one connection now, or notes that it lags.
    pub(super) fn flush_connection(&mut self, key: ConnKey) {
        let queue_bytes = self.settings.config.limits.queue_bytes.bytes();
        if let Some(wire) = self.connections.get_mut(key).and_then(|connection| connection.wire.as_mut()) {
            let next = wire.flush(queue_bytes, &mut self.tally);
            follow(key, next, &mut self.tasks, &mut self.broken);
        }
    }

    /// The kernel takes bytes of this WebSocket again; whether it still lags.
    pub(crate) fn handle_writable(&mut self, key: ConnKey, line: &Rc<Line>) -> bool {
        let queue_bytes = self.settings.config.limits.queue_bytes.bytes();
        let Some(wire) = self.connections.get_mut(key).and_then(|connection| connection.wire.as_mut()) else {
            return false;
        };
        if !wire.is(line) {
            return false;
        }
        let next = wire.catch_up(&mut self.rooms, queue_bytes, &mut self.tally);
        let go_on = matches!(next, Next::Nothing) && wire.lags();
        follow(key, next, &mut self.tasks, &mut self.broken);
        go_on
    }
}

/// Notes what has to follow a write. Connections are closed when nobody walks over members any more.
#[inline]
pub(super) fn follow(key: ConnKey, next: Next, tasks: &mut Vec<Task>, broken: &mut Vec<(ConnKey, CloseReason)>) {
    match next {
        Next::Nothing => {}
        Next::Await(line) => tasks.push(Task::AwaitWritable(key, line)),
        Next::Behind => broken.push((key, CloseReason::SlowConsumer)),
        Next::Lost => broken.push((key, CloseReason::TransportError)),
    }
}

fn members_of<'a>(rooms: &'a Rooms, namespace: &str, name: &str) -> impl Iterator<Item = &'a ConnKey> {
    rooms.find(&RoomKey::new(namespace, name)).and_then(|id| rooms.get(id)).into_iter().flat_map(Room::members)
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

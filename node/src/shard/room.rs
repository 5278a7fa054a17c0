//! The rooms that have members on one shard, and the logs from which those members are served.
//!
//! Invariants:
//! - A room has one stream per encoding that its members use, and a stream without members costs nothing. Recoverable
//!   members are in no stream.
//! - A frame is encoded, compressed and appended once per stream, regardless of the number of members.
//! - A log holds the bytes that some member has not been sent, and those that its cursors cover, up to twice
//!   `log_bytes_max`.
//! - A room exists while it has a member, a listener, a pending join, or a cursor into one of its logs.

mod head;
pub(crate) mod listeners;
mod log;
mod notices;
pub(crate) mod overlap;
mod recoverable;
mod stream;

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    ops::Range,
    rc::Rc,
    time::Instant,
};

use bytes::Bytes;
use mesh::room::RoomKey;
use protocol::socketio::TranscodeError;
use slab::Slab;
use smallvec::SmallVec;
use thin_vec::ThinVec;

pub(crate) use self::log::Log;
use self::{head::Head, listeners::ListenerTx};
use crate::{
    formats::{conn_key::ConnKey, maps::HashSet},
    shard::transport::{
        bodies::Bodies,
        deflate::{Deflater, Window},
    },
};
pub(crate) use recoverable::{Batch, QueuedMessage, Recipient, RecoverableMembers};
pub(crate) use stream::{DeliveryOptions, Encoding, JoinOptions, JoinParams, Skip, Stream, StreamId};

/// The index of a room on this shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct RoomId(u32);

impl RoomId {
    fn index(self) -> usize {
        self.0 as usize
    }
}

/// The number of a room's members on this shard, and the sorted hashes of their users, each once.
#[derive(Debug, Default)]
pub(crate) struct UserSummary {
    pub(crate) sockets: u64,
    pub(crate) hashes: Vec<u64>,
}

/// The members and streams of one room on this shard. It is small, because each user and each session has a room.
#[derive(Debug)]
pub(crate) struct Room {
    pub(crate) key: RoomKey,
    /// The number of pending joins. The shard does not unsubscribe from the room while there are any.
    pub(crate) joining: usize,
    pub(crate) head: Head,
    /// Each stream is kept while it has members, or a lagging client still reads its log.
    streams: ThinVec<(Encoding, Stream)>,
    /// The recoverable members, if there are any.
    recoverable: Option<Box<RecoverableMembers>>,
    /// When the presence notices that are held back must be delivered.
    notices_due: Option<Instant>,
    /// Present from a count of the room until its members or their users change.
    users: Option<Box<UserSummary>>,
    /// Listeners, which receive the room's frames without being members.
    pub(crate) listeners: ThinVec<ListenerTx>,
}

impl Room {
    fn new(key: RoomKey) -> Room {
        Room {
            key,
            joining: 0,
            head: Head::default(),
            streams: ThinVec::new(),
            recoverable: None,
            notices_due: None,
            users: None,
            listeners: ThinVec::new(),
        }
    }

    /// Whether this is the room that every socket of a namespace is in.
    pub(crate) fn is_namespace(&self) -> bool {
        self.key.room().is_empty()
    }

    /// All members, in any encoding.
    pub(crate) fn members(&self) -> impl Iterator<Item = &ConnKey> {
        self.streams().flat_map(Stream::members).chain(self.recoverable())
    }

    pub(crate) fn member_count(&self) -> usize {
        let recoverable = self.recoverable.as_ref().map_or(0, |recoverable| recoverable.keys().len());
        self.streams().map(|stream| stream.members().len()).sum::<usize>() + recoverable
    }

    /// The summary of the members, which `compute` is called for only after a change.
    pub(crate) fn user_summary(&mut self, compute: impl FnOnce(&Room) -> UserSummary) -> &UserSummary {
        let summary = self.users.take().unwrap_or_else(|| Box::new(compute(self)));
        self.users.insert(summary)
    }

    /// Must be called when the user of a member has changed.
    pub(crate) fn forget_user_summary(&mut self) {
        self.users = None;
    }

    fn streams(&self) -> impl Iterator<Item = &Stream> {
        self.streams.iter().map(|(_, stream)| stream)
    }

    pub(crate) fn encodings(&self) -> SmallVec<Encoding, 4> {
        self.streams.iter().map(|(encoding, _)| *encoding).collect()
    }

    /// Whether the room has neither members nor listeners.
    pub(crate) fn is_empty(&self) -> bool {
        self.listeners.is_empty() && self.members().next().is_none()
    }

    pub(crate) fn contains(&self, member: &ConnKey) -> bool {
        self.is_recoverable(member) || self.streams().any(|stream| stream.contains(member))
    }

    pub(crate) fn encoding_of(&self, member: &ConnKey) -> Option<Encoding> {
        let of_stream = self.streams.iter().find(|(_, stream)| stream.contains(member)).map(|(encoding, _)| *encoding);
        of_stream.or_else(|| self.recoverable.as_ref()?.encoding_of(member))
    }

    /// Adds a member with this encoding, and returns whether it is new. A member that once requested positions or
    /// presence keeps them until it leaves. If its encoding changes, it does not get the frames still pending for it.
    pub(crate) fn insert(&mut self, member: ConnKey, encoding: Encoding) -> bool {
        self.forget_user_summary();
        let before = self.encoding_of(&member);
        let encoding = before.map_or(encoding, |before| encoding.with_options_of(before));
        if before.is_some_and(|before| before != encoding) {
            self.remove(&member);
        }
        if self.stream(encoding).is_none() {
            self.streams.reserve_exact(1);
            self.streams.push((encoding, Stream::default()));
        }
        self.stream_mut(encoding).is_some_and(|stream| stream.insert(member)) && before.is_none()
    }

    /// Moves a member to the stream that is compressed with `window`. It does not get the frames still pending for it.
    pub(crate) fn set_window(&mut self, member: ConnKey, window: Window) {
        if let Some(encoding) = self.encoding_of(&member).filter(|_| !self.is_recoverable(&member)) {
            self.insert(member, Encoding { window: Some(window), ..encoding });
        }
    }

    /// As `insert`, for a recoverable member.
    pub(crate) fn insert_recoverable(&mut self, member: ConnKey, encoding: Encoding) -> bool {
        self.forget_user_summary();
        self.recoverable.get_or_insert_default().insert(member, encoding)
    }

    pub(crate) fn recoverable(&self) -> impl Iterator<Item = &ConnKey> {
        self.recoverable.iter().flat_map(|recoverable| recoverable.keys())
    }

    pub(crate) fn is_recoverable(&self, member: &ConnKey) -> bool {
        self.recoverable.as_ref().is_some_and(|recoverable| recoverable.encoding_of(member).is_some())
    }

    /// Removes a connection, and returns whether it was a member.
    pub(crate) fn remove(&mut self, member: &ConnKey) -> bool {
        self.forget_user_summary();
        let was = self.streams.iter_mut().any(|(_, stream)| stream.remove(member));
        let recoverable = self.recoverable.as_mut().is_some_and(|recoverable| recoverable.remove(member));
        self.end_unused_streams();
        was || recoverable
    }

    /// The stream for this encoding, if it is in use.
    pub(crate) fn stream(&self, encoding: Encoding) -> Option<&Stream> {
        self.streams.iter().find(|(other, _)| *other == encoding).map(|(_, stream)| stream)
    }

    fn stream_mut(&mut self, encoding: Encoding) -> Option<&mut Stream> {
        self.streams.iter_mut().find(|(other, _)| *other == encoding).map(|(_, stream)| stream)
    }

    fn end_unused_streams(&mut self) {
        self.streams.retain(|(_, stream)| !stream.is_unused());
        self.recoverable.take_if(|recoverable| recoverable.keys().len() == 0);
    }

    fn is_unused(&self) -> bool {
        self.joining == 0 && self.is_empty() && self.streams.is_empty()
    }
}

/// All rooms of one shard, and the queues of those with undelivered messages.
#[derive(Debug, Default)]
pub(crate) struct Rooms {
    rooms: Slab<Room>,
    by_key: HashMap<RoomKey, RoomId>,
    /// Streams with undelivered messages, longest waiting first.
    behind: VecDeque<StreamId>,
    /// Rooms with undelivered messages for recoverable members.
    dirty_recoverable: Vec<RoomId>,
    /// Rooms that hold presence notices back, each with the time at which they are due.
    held: BTreeSet<(Instant, RoomId)>,
    /// The number of rooms other than those of namespaces.
    named: usize,
    log_bytes_max: usize,
    /// The streams whose logs were marked since the last sweep.
    marked: HashSet<StreamId>,
    deflater: Rc<Deflater>,
    bodies: Bodies,
}

impl Rooms {
    /// Creates an empty set of rooms. A client that lags by more than `log_bytes_max` cannot catch up.
    pub(crate) fn new(log_bytes_max: usize) -> Rooms {
        Rooms { log_bytes_max, ..Rooms::default() }
    }

    /// Sets how many bytes a client may lag behind.
    pub(crate) fn set_log_bytes_max(&mut self, log_bytes_max: usize) {
        self.log_bytes_max = log_bytes_max;
    }

    pub(crate) fn deflater(&self) -> &Rc<Deflater> {
        &self.deflater
    }

    pub(crate) fn bodies(&mut self) -> &mut Bodies {
        &mut self.bodies
    }

    /// The number of rooms on this shard, excluding internal ones.
    pub(crate) fn count(&self) -> usize {
        self.named
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &RoomKey> {
        self.by_key.keys()
    }

    pub(crate) fn find(&self, key: &RoomKey) -> Option<RoomId> {
        self.by_key.get(key).copied()
    }

    pub(crate) fn find_or_create(&mut self, key: &RoomKey) -> RoomId {
        if let Some(room) = self.find(key) {
            return room;
        }
        // The index always fits, because a shard holds far fewer than 2³² rooms.
        let id = RoomId(u32::try_from(self.rooms.insert(Room::new(key.clone()))).unwrap_or(u32::MAX));
        self.named += usize::from(!key.room().is_empty());
        self.by_key.insert(key.clone(), id);
        id
    }

    pub(crate) fn get(&self, id: RoomId) -> Option<&Room> {
        self.rooms.get(id.index())
    }

    pub(crate) fn get_mut(&mut self, id: RoomId) -> Option<&mut Room> {
        self.rooms.get_mut(id.index())
    }

    pub(crate) fn stream(&self, id: StreamId) -> Option<&Stream> {
        self.get(id.room)?.stream(id.encoding)
    }

    fn stream_mut(&mut self, id: StreamId) -> Option<&mut Stream> {
        self.get_mut(id.room)?.stream_mut(id.encoding)
    }

    /// Appends a frame to each stream that has members. `position` builds the position notice for the members that
    /// requested it.
    ///
    /// # Errors
    /// The payload is malformed and cannot be transcoded for another parser. Members with the other parsers still get it.
    pub(crate) fn append(
        &mut self,
        id: RoomId,
        payload: &Bytes,
        delivery: DeliveryOptions<'_>,
        position: impl Fn(&RoomKey) -> Bytes,
    ) -> Result<(), TranscodeError> {
        let Some(room) = self.rooms.get_mut(id.index()) else { return Ok(()) };
        if let Some(recoverable) = &mut room.recoverable {
            let DeliveryOptions { at, source, except, volatile } = delivery;
            let (payload, except) = (payload.clone(), except.to_vec());
            recoverable.push(QueuedMessage { at, source, payload, except, volatile, is_presence: false });
            if recoverable.mark_due() {
                self.dirty_recoverable.push(id);
            }
        }
        let (mut positioned, mut result) = (None::<Bytes>, Ok(()));
        for (encoding, stream) in room.streams.iter_mut().filter(|(_, stream)| stream.members().len() > 0) {
            // A notice such as `room:gap` is neither ordered nor volatile, and has no position.
            let json = if encoding.positions && (delivery.at.is_some() || delivery.volatile) {
                // Concatenated, so that the event directly follows its notice and both are skipped together.
                positioned.get_or_insert_with(|| [&position(&room.key), payload].map(|part| &part[..]).concat().into())
            } else {
                payload
            };
            result = result.and(encoding.with_encoded(json, &self.deflater, |bytes| {
                if stream.append(bytes, delivery) {
                    self.behind.push_back(StreamId { room: id, encoding: *encoding });
                }
            }));
        }
        result
    }

    /// Takes the list of rooms with undelivered messages for recoverable members. The caller must call
    /// `served_recoverable` for each.
    pub(crate) fn take_dirty_recoverable(&mut self) -> Vec<RoomId> {
        std::mem::take(&mut self.dirty_recoverable)
    }

    pub(crate) fn recoverable_mut(&mut self, id: RoomId) -> Option<&mut RecoverableMembers> {
        self.get_mut(id)?.recoverable.as_deref_mut()
    }

    /// Finishes serving a room from `take_dirty_recoverable`. If members are left, the room is queued again.
    pub(crate) fn served_recoverable(&mut self, id: RoomId) {
        if self.recoverable_mut(id).is_some_and(RecoverableMembers::requeue) {
            self.dirty_recoverable.push(id);
        }
    }

    /// Whether any room has messages that are due and undelivered.
    pub(crate) fn has_pending(&self) -> bool {
        !(self.behind.is_empty() && self.dirty_recoverable.is_empty())
    }

    /// Whether a room's logs hold frames that this member has not been given.
    pub(crate) fn holds_for(&self, id: RoomId, member: &ConnKey) -> bool {
        self.get(id).is_some_and(|room| {
            room.streams().any(|stream| stream.holds_for(member))
                || room.recoverable.as_ref().is_some_and(|it| it.holds_for(member))
        })
    }

    /// Those of a socket's rooms that hold frames for it. Every join calls this, so for a socket in many rooms it
    /// searches the rooms with undelivered frames instead.
    pub(crate) fn holding_for(&self, member: &ConnKey, namespace: &str, own: &[RoomId]) -> SmallVec<RoomId, 4> {
        let holds = |id: &RoomId| self.holds_for(*id, member);
        if own.len() <= self.behind.len() + self.dirty_recoverable.len() + self.held.len() {
            return own.iter().copied().filter(holds).collect();
        }
        let pending = self.behind.iter().map(|stream| stream.room).chain(self.dirty_recoverable.iter().copied());
        let mut rooms: SmallVec<RoomId, 4> = pending.chain(self.held.iter().map(|(_, id)| *id)).filter(holds).collect();
        rooms.retain(|id| self.get(*id).is_some_and(|room| room.key.namespace() == namespace));
        rooms.sort_unstable();
        rooms.dedup();
        rooms
    }

    /// Dequeues the stream that has waited longest. The caller must then call `served`.
    pub(crate) fn next_behind(&mut self) -> Option<StreamId> {
        self.behind.pop_front()
    }

    /// Finishes serving a stream from `next_behind`. If members are left, the stream goes to the back of the queue.
    pub(crate) fn served(&mut self, id: StreamId) {
        if self.stream_mut(id).is_some_and(Stream::requeue) {
            self.behind.push_back(id);
        }
    }

    /// The number of bytes that at least one member of a stream has not been sent.
    pub(crate) fn pending_bytes(&self, id: StreamId) -> u64 {
        self.stream(id).map_or(0, Stream::pending_bytes)
    }

    /// Lends a stream's log, with the number of deliveries not counted yet. The log must be returned with `give_back`.
    /// Returns `None` if all members are up to date.
    pub(crate) fn lend(&mut self, id: StreamId) -> Option<(Log, u64)> {
        self.stream_mut(id).filter(|stream| stream.pending_bytes() > 0).map(Stream::lend)
    }

    /// The rest of the current pass over a stream's members, each with its log position. A member that is taken counts
    /// as served up to `end`.
    pub(crate) fn next_members(&mut self, id: StreamId, end: u64) -> impl Iterator<Item = (ConnKey, u64)> {
        let mut stream = self.stream_mut(id);
        std::iter::from_fn(move || stream.as_mut()?.next(end))
    }

    /// Marks one member as having been sent the log up to `end`. Returns its previous log position if that was before
    /// `end`.
    pub(crate) fn take_member(&mut self, id: StreamId, member: &ConnKey, end: u64) -> Option<u64> {
        self.stream_mut(id)?.take(member, end)
    }

    /// Puts back a log taken with `lend`, and registers the cursors that lagging clients now hold into it. `is_over`
    /// ends the current pass over the members.
    pub(crate) fn give_back(&mut self, id: StreamId, log: Log, new_cursors: usize, is_over: bool) {
        let log_bytes_max = self.log_bytes_max;
        let Some(stream) = self.stream_mut(id) else { return };
        stream.give_back(log, new_cursors);
        if is_over {
            stream.end_round(log_bytes_max);
        }
    }

    /// The first contiguous part of the log's bytes in `from..to`, or `None` if it was already discarded.
    pub(crate) fn log(&self, id: StreamId, from: u64, to: u64) -> Option<&[u8]> {
        self.stream(id)?.read(from..to)
    }

    /// Records that a lagging client needs this range of a stream's log.
    pub(crate) fn mark_log(&mut self, id: StreamId, range: Range<u64>) {
        if let Some(stream) = self.stream_mut(id) {
            stream.log_mut().mark(range);
            self.marked.insert(id);
        }
    }

    /// Frees what lagging clients have read or skipped. Every cursor must have been passed to `mark_log` just before.
    pub(crate) fn sweep_logs(&mut self) {
        for id in std::mem::take(&mut self.marked) {
            if let Some(stream) = self.stream_mut(id) {
                stream.log_mut().sweep();
            }
        }
    }

    /// Releases a lagging client's cursor into a stream's log, and removes the stream and the room if they are now
    /// unused.
    pub(crate) fn release(&mut self, id: StreamId) {
        if let Some(stream) = self.stream_mut(id) {
            stream.release();
        }
        if let Some(room) = self.get_mut(id.room) {
            room.end_unused_streams();
        }
        self.remove_if_unused(id.room);
    }

    pub(crate) fn remove_if_unused(&mut self, id: RoomId) {
        if self.get(id).is_some_and(Room::is_unused) {
            let room = self.rooms.remove(id.index());
            self.by_key.remove(&room.key);
            self.named -= usize::from(!room.is_namespace());
            if let Some(at) = room.notices_due {
                self.held.remove(&(at, id));
            }
            self.behind.retain(|behind| behind.room != id);
            self.dirty_recoverable.retain(|dirty| *dirty != id);
        }
    }
}

#[cfg(test)]
mod tests;

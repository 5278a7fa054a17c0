//! The rooms that have members on one shard: who they are, and the logs that they are served from.
//!
//! Invariants:
//! - a room has a stream for each form that its members have, and one without members costs nothing; members whose events
//!   end with a token are in none;
//! - a frame's bytes are made and appended once per stream, whatever the number of members;
//! - a log holds what a member was not given yet, and the bytes from its oldest cursor on as far as `log_bytes_max` allows;
//! - a room lives while it has a member or a listener, a join under way, or a cursor into one of its logs.

mod stream;

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use mesh::room::RoomKey;
use protocol::socketio::{Parser, TranscodeError, transcode};
use slab::Slab;
use smallvec::SmallVec;

use crate::{shard::listeners::Ear, util::conn_key::ConnKey};
use stream::Marked;
pub(crate) use stream::{Form, Log, Manner, Saying, Skip, Spoken, Stream, StreamId};

/// What the key of a room for notices has in front of the room's name: no client can say it.
const NOTICES: char = '\u{1}';

/// A room of this shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct RoomId(usize);

/// One room of this shard.
#[derive(Debug)]
pub(crate) struct Room {
    pub(crate) key: RoomKey,
    /// Joins of this shard that the slot has not answered: while there are any, the slot is not told that we left.
    pub(crate) joining: usize,
    /// What most clients read.
    plain: Stream,
    /// Of other forms, each while it has members or cursors.
    others: Vec<(Form, Stream)>,
    /// Those whose events end with a token, while there are any.
    marked: Option<Box<Marked>>,
    /// The room of those who are told who comes and goes, while there is one.
    notices: Option<RoomId>,
    /// Those who listen without being in it.
    pub(crate) ears: Vec<Ear>,
}

impl Room {
    fn new(key: RoomKey) -> Room {
        Room {
            key,
            joining: 0,
            plain: Stream::default(),
            others: Vec::new(),
            marked: None,
            notices: None,
            ears: Vec::new(),
        }
    }

    /// Whether clients know it as a room of theirs: no name of theirs is empty or begins with a control character.
    fn is_named(&self) -> bool {
        !self.is_namespace() && !self.is_notices()
    }

    fn is_notices(&self) -> bool {
        self.key.room().starts_with(NOTICES)
    }

    /// Whether this is the room that every socket of a namespace is in.
    pub(crate) fn is_namespace(&self) -> bool {
        self.key.room().is_empty()
    }

    /// Its members, whatever their form.
    pub(crate) fn members(&self) -> impl Iterator<Item = &ConnKey> {
        let marked = self.marked.iter().flat_map(|marked| marked.members.keys());
        self.streams().flat_map(Stream::members).chain(marked)
    }

    fn streams(&self) -> impl Iterator<Item = &Stream> {
        std::iter::once(&self.plain).chain(self.others.iter().map(|(_, stream)| stream))
    }

    /// The forms of its streams.
    pub(crate) fn forms(&self) -> SmallVec<[Form; 4]> {
        std::iter::once(Form::default()).chain(self.others.iter().map(|(form, _)| *form)).collect()
    }

    /// Whether nobody is in it or listens to it.
    pub(crate) fn is_empty(&self) -> bool {
        self.ears.is_empty() && self.members().next().is_none()
    }

    /// Whether a connection is in it.
    pub(crate) fn contains(&self, member: &ConnKey) -> bool {
        self.is_marked(member) || self.streams().any(|stream| stream.contains(member))
    }

    /// Takes in a connection of this form; whether it is new. Who once asked for positions gets them until it leaves.
    pub(crate) fn insert(&mut self, member: ConnKey, form: Form) -> bool {
        let mut others = self.others.iter();
        if others.any(|(form, stream)| form.positions && stream.contains(&member)) {
            return false;
        }
        let was = form.positions && self.remove(&member);
        if self.stream(form).is_none() {
            self.others.push((form, Stream::default()));
        }
        self.stream_mut(form).is_some_and(|stream| stream.insert(member)) && !was
    }

    /// Takes in a connection whose events end with a token, and perhaps follow their position; whether it is new.
    pub(crate) fn insert_marked(&mut self, member: ConnKey, positions: bool) -> bool {
        let marked = self.marked.get_or_insert_default();
        let positions = positions || marked.members.get(&member).is_some_and(|had| *had);
        marked.members.insert(member, positions).is_none()
    }

    /// The members whose events end with a token, each with whether they follow their position.
    pub(crate) fn marked(&self) -> impl Iterator<Item = (ConnKey, bool)> {
        self.marked.iter().flat_map(|marked| &marked.members).map(|(member, positions)| (*member, *positions))
    }

    /// Whether a connection is among them.
    pub(crate) fn is_marked(&self, member: &ConnKey) -> bool {
        self.marked.as_ref().is_some_and(|marked| marked.members.contains_key(member))
    }

    /// Lets a connection go; whether it was in.
    pub(crate) fn remove(&mut self, member: &ConnKey) -> bool {
        let mut streams = std::iter::once(&mut self.plain).chain(self.others.iter_mut().map(|(_, stream)| stream));
        let was = streams.any(|stream| stream.remove(member));
        let marked = self.marked.as_mut().is_some_and(|marked| marked.members.swap_remove(member).is_some());
        self.end_unused_streams();
        was || marked
    }

    /// The stream of this form, if it has members or cursors.
    pub(crate) fn stream(&self, form: Form) -> Option<&Stream> {
        if form == Form::default() {
            return Some(&self.plain);
        }
        self.others.iter().find(|(other, _)| *other == form).map(|(_, stream)| stream)
    }

    fn stream_mut(&mut self, form: Form) -> Option<&mut Stream> {
        if form == Form::default() {
            return Some(&mut self.plain);
        }
        self.others.iter_mut().find(|(other, _)| *other == form).map(|(_, stream)| stream)
    }

    fn end_unused_streams(&mut self) {
        self.others.retain(|(_, stream)| !stream.is_unused());
        self.marked.take_if(|marked| marked.members.is_empty());
    }

    fn is_unused(&self) -> bool {
        self.joining == 0 && self.is_empty() && self.plain.cursors == 0 && self.others.is_empty()
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Rooms {
    rooms: Slab<Room>,
    by_key: HashMap<RoomKey, RoomId>,
    /// Streams that have something for members, those that waited longest first.
    behind: VecDeque<StreamId>,
    /// Rooms that have something for marked members.
    dirty_marked: Vec<RoomId>,
    log_bytes_max: usize,
}

impl Rooms {
    /// No rooms; a laggard further behind than `log_bytes_max` cannot catch up any more.
    pub(crate) fn new(log_bytes_max: usize) -> Rooms {
        Rooms { log_bytes_max, ..Rooms::default() }
    }

    /// From now on a laggard may be as far behind as this.
    pub(crate) fn set_log_bytes_max(&mut self, log_bytes_max: usize) {
        self.log_bytes_max = log_bytes_max;
    }

    /// Rooms of this shard, those of whole namespaces left out.
    pub(crate) fn count(&self) -> usize {
        self.rooms.iter().filter(|(_, room)| room.is_named()).count()
    }

    /// The room, if anybody here is in it or joins it.
    pub(crate) fn find(&self, key: &RoomKey) -> Option<RoomId> {
        self.by_key.get(key).copied()
    }

    /// The room, made if need be.
    pub(crate) fn find_or_create(&mut self, key: &RoomKey) -> RoomId {
        if let Some(room) = self.find(key) {
            return room;
        }
        let id = RoomId(self.rooms.insert(Room::new(key.clone())));
        self.by_key.insert(key.clone(), id);
        id
    }

    /// The room beside `id` whose members are told who comes to it and leaves it.
    pub(crate) fn notices_of(&self, id: RoomId) -> Option<RoomId> {
        self.get(id)?.notices
    }

    /// As `notices_of`, made if need be.
    pub(crate) fn notices_or_create(&mut self, id: RoomId) -> Option<RoomId> {
        let key = &self.get(id)?.key;
        let key = RoomKey::new(key.namespace(), &format!("{NOTICES}{}", key.room()));
        let notices = self.find_or_create(&key);
        self.get_mut(id)?.notices = Some(notices);
        Some(notices)
    }

    /// The room of a valid id.
    pub(crate) fn get(&self, id: RoomId) -> Option<&Room> {
        self.rooms.get(id.0)
    }

    /// The room of a valid id.
    pub(crate) fn get_mut(&mut self, id: RoomId) -> Option<&mut Room> {
        self.rooms.get_mut(id.0)
    }

    /// The stream of a valid id.
    pub(crate) fn stream(&self, id: StreamId) -> Option<&Stream> {
        self.get(id.room)?.stream(id.form)
    }

    fn stream_mut(&mut self, id: StreamId) -> Option<&mut Stream> {
        self.get_mut(id.room)?.stream_mut(id.form)
    }

    /// Adds a frame to each stream that has members; `position` is the notice of its place for those who want it.
    ///
    /// # Errors
    /// The payload is none of ours and cannot be written for every parser; members with JSON get it all the same.
    pub(crate) fn append(
        &mut self,
        id: RoomId,
        payload: &Bytes,
        saying: Saying<'_>,
        position: impl Fn(&RoomKey) -> Bytes,
    ) -> Result<(), TranscodeError> {
        let Some(room) = self.rooms.get_mut(id.0) else { return Ok(()) };
        if let Some(marked) = &mut room.marked {
            if marked.turn.is_empty() {
                self.dirty_marked.push(id);
            }
            let Saying { at, except, volatile } = saying;
            marked.turn.push(Spoken { at, payload: payload.clone(), except: except.to_vec(), volatile });
        }
        if room.plain.say(payload, saying) {
            self.behind.push_back(StreamId { room: id, form: Form::default() });
        }
        let mut positioned: Option<Bytes> = None;
        for (form, stream) in &mut room.others {
            if stream.members().next().is_none() {
                continue;
            }
            // A notice such as `room:gap` is neither ordered nor volatile, and has no position.
            let json = if form.positions && (saying.at.is_some() || saying.volatile) {
                // As one: whoever gets the notice gets the event right behind it.
                positioned.get_or_insert_with(|| [&position(&room.key), payload].map(|part| &part[..]).concat().into())
            } else {
                payload
            };
            let bytes = match form.parser {
                Parser::Json => json.clone(),
                Parser::MsgPack | Parser::Old => transcode(json, form.parser)?,
            };
            if stream.say(&bytes, saying) {
                self.behind.push_back(StreamId { room: id, form: *form });
            }
        }
        Ok(())
    }

    /// Rooms that have something for marked members.
    pub(crate) fn take_dirty_marked(&mut self) -> Vec<RoomId> {
        std::mem::take(&mut self.dirty_marked)
    }

    /// Takes what a room has for its marked members.
    pub(crate) fn take_spoken(&mut self, id: RoomId) -> Vec<Spoken> {
        self.get_mut(id)
            .and_then(|room| room.marked.as_mut())
            .map(|marked| std::mem::take(&mut marked.turn))
            .unwrap_or_default()
    }

    /// Whether a stream has something for members.
    pub(crate) fn are_behind(&self) -> bool {
        !self.behind.is_empty()
    }

    /// The stream that has waited longest to be served; `served` has to follow.
    pub(crate) fn next_behind(&mut self) -> Option<StreamId> {
        self.behind.pop_front()
    }

    /// A stream of `next_behind` was served, or some of its members were: the others wait behind those of other streams.
    pub(crate) fn served(&mut self, id: StreamId) {
        if self.stream_mut(id).is_some_and(Stream::requeue) {
            self.behind.push_back(id);
        }
    }

    /// Bytes that some member of a stream was not given.
    pub(crate) fn waits_with(&self, id: StreamId) -> u64 {
        self.stream(id).map_or(0, Stream::waits_with)
    }

    /// Lends a stream's log, which `give_back` has to return, and how many deliveries nobody has counted yet; `None` if
    /// everybody has everything.
    pub(crate) fn lend(&mut self, id: StreamId) -> Option<(Log, u64)> {
        self.stream_mut(id).filter(|stream| stream.waits_with() > 0).map(Stream::lend)
    }

    /// The stream's next member to serve, and how far it is; `None` when the round is over.
    pub(crate) fn next_member(&mut self, id: StreamId, end: u64) -> Option<(ConnKey, u64)> {
        self.stream_mut(id)?.next(end)
    }

    /// How far a member is, if there is something for it; it counts as served.
    pub(crate) fn take_member(&mut self, id: StreamId, member: &ConnKey, end: u64) -> Option<u64> {
        self.stream_mut(id)?.take(member, end)
    }

    /// Takes a log back, which so many new cursors need, and ends the round if it is over.
    pub(crate) fn give_back(&mut self, id: StreamId, log: Log, new_cursors: usize, is_over: bool) {
        let log_bytes_max = self.log_bytes_max;
        let Some(stream) = self.stream_mut(id) else { return };
        stream.give_back(log, new_cursors);
        if is_over {
            stream.end_round(log_bytes_max);
        }
    }

    /// The log's bytes in `from..to`; `None` if it no longer goes back that far.
    pub(crate) fn log(&self, id: StreamId, from: u64, to: u64) -> Option<&[u8]> {
        self.stream(id)?.read(from..to)
    }

    /// One cursor less.
    pub(crate) fn release(&mut self, id: StreamId) {
        if let Some(stream) = self.stream_mut(id) {
            stream.release();
        }
        if let Some(room) = self.get_mut(id.room) {
            room.end_unused_streams();
        }
        self.remove_if_unused(id.room);
    }

    /// Forgets the room if nothing keeps it.
    pub(crate) fn remove_if_unused(&mut self, id: RoomId) {
        if self.get(id).is_some_and(Room::is_unused) {
            let room = self.rooms.remove(id.0);
            self.by_key.remove(&room.key);
            if let Some(beside) = room.key.room().strip_prefix(NOTICES)
                && let Some(beside) = self.find(&RoomKey::new(room.key.namespace(), beside))
                && let Some(beside) = self.get_mut(beside)
            {
                beside.notices = None;
            }
            self.behind.retain(|behind| behind.room != id);
            self.dirty_marked.retain(|dirty| *dirty != id);
        }
    }
}

#[cfg(test)]
mod tests;

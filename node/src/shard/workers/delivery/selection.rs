//! Resolves the room names in a worker's operation to the sockets of this shard.
//!
//! As in Socket.IO, any string names a room, and a socket is in the room of its own id until it leaves that. Other
//! sockets may join that room too.

use bytestring::ByteString;
use indexmap::IndexSet;
use mesh::room::RoomKey;

pub(crate) use crate::worker::rooms::room_key;
use crate::{
    formats::conn_key::ConnKey,
    shard::{
        audience::EVERYONE,
        connection::clients::Clients,
        room::{Room, Rooms},
        workers::clients::connections::Connections,
    },
    worker::{
        command::Target,
        link::LinkId,
        room_types::{Part, RoomType},
    },
};

/// A set of connections in a reproducible order.
pub(crate) type Keys = IndexSet<ConnKey, foldhash::fast::RandomState>;

pub(crate) fn room_keys(namespace: &str, names: &[ByteString]) -> Vec<RoomKey> {
    names.iter().map(|name| room_key(namespace, name)).collect()
}

/// The rooms that a broadcast's `target` addresses. If it names none, that is the room of the whole namespace.
pub(crate) fn audience(target: &Target) -> Vec<RoomKey> {
    if target.rooms.is_empty() {
        return vec![RoomKey::new(&target.namespace, EVERYONE)];
    }
    room_keys(&target.namespace, &target.rooms)
}

/// A read-only view for resolving room names.
#[derive(Clone, Copy)]
pub(crate) struct Selector<'a> {
    pub(crate) clients: &'a Clients,
    pub(crate) rooms: &'a Rooms,
    pub(crate) connections: &'a Connections,
}

impl<'a> Selector<'a> {
    /// The connection of the socket whose id is this room's name, unless that socket has left the room.
    pub(crate) fn namesake(self, room: &RoomKey) -> Option<ConnKey> {
        let key = self.clients.connection_of_socket(room.room())?;
        let socket = self.clients.get(key)?.socket(room.namespace())?;
        let has_left = self.connections.get(key)?.outside_own_room.contains(&socket.namespace);
        (socket.id == room.room() && !has_left).then_some(key)
    }

    pub(crate) fn members(self, room: &RoomKey) -> impl Iterator<Item = ConnKey> + use<'a> {
        let joined = self.rooms.find(room).and_then(|id| self.rooms.get(id));
        self.namesake(room).into_iter().chain(joined.into_iter().flat_map(|room| room.members().copied()))
    }

    /// The ids of the room's members that have already received operation number `position` of the worker `source`. A
    /// socket can be ahead of this node if its session was recovered with operations from another node.
    pub(crate) fn recovered_past(self, room: &RoomKey, (source, position): (u64, u64)) -> Vec<ByteString> {
        let sockets = self.members(room).filter_map(|key| self.clients.get(key)?.socket(room.namespace()));
        let past =
            sockets.filter(|socket| socket.recovery.as_ref().is_some_and(|it| it.positions.of(source) >= position));
        past.map(|socket| socket.id.clone()).collect()
    }

    /// The hidden room that lists the sockets which an operation on the room `name` must skip. If `kind` shows that the
    /// operation names the number 7, those are the sockets that joined only the string "7", and vice versa.
    fn foreign(self, namespace: &str, name: &str, kind: Option<RoomType>) -> Option<&'a Room> {
        self.rooms.get(self.rooms.find(&RoomKey::new(namespace, &kind?.foreign_mark(name)))?)
    }

    /// The members of the rooms `names`. `part` states whether those are the included or the excepted rooms of
    /// `target`. If `target` marks the names as socket ids, each selects only the socket with that id.
    fn named(self, target: &'a Target, part: Part, names: &'a [ByteString]) -> impl Iterator<Item = ConnKey> {
        target.types.of(part, names).flat_map(move |(name, kind)| {
            let foreign = self.foreign(&target.namespace, name, kind);
            let room = room_key(&target.namespace, name);
            let only = target.types.has_ids(part).then(|| self.namesake(&room));
            let is_meant = move |key: &ConnKey| only.is_none_or(|only| only == Some(*key));
            self.members(&room).filter(move |key| is_meant(key) && foreign.is_none_or(|room| !room.contains(key)))
        })
    }

    /// The members of a target's excepted rooms. If the target is a single room with a numeric name such as 7, the
    /// result also has the sockets that joined only the string "7", and vice versa.
    pub(crate) fn excluded(self, target: &Target) -> Keys {
        let only = target.types.of(Part::Rooms, &target.rooms).next().filter(|_| target.rooms.len() == 1);
        let foreign = only.and_then(|(name, kind)| self.foreign(&target.namespace, name, kind));
        let mut excluded: Keys = self.named(target, Part::Except, &target.except).collect();
        foreign.into_iter().for_each(|room| excluded.extend(room.members().copied()));
        excluded
    }

    /// The connections that a broadcast or bulk operation with this `target` selects. `sender` is the link of the
    /// worker that issued it, which matters for a `local` target.
    pub(crate) fn select(self, target: &Target, sender: LinkId) -> Keys {
        let excluded = self.excluded(target);
        let is_selected =
            |key: &ConnKey| !excluded.contains(key) && (!target.local || self.connections.belongs_to(*key, sender));
        if target.rooms.is_empty() {
            return self.members(&RoomKey::new(&target.namespace, EVERYONE)).filter(is_selected).collect();
        }
        self.named(target, Part::Rooms, &target.rooms).filter(is_selected).collect()
    }
}

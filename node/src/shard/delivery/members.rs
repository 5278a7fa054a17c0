//! Read-only queries about room membership on this shard: the rooms of a socket, and the sockets that a name selects.

use std::{borrow::Cow, collections::HashSet};

use bytestring::ByteString;
use indexmap::IndexSet;
use mesh::room::RoomKey;

use crate::{
    formats::conn_key::ConnKey,
    shard::{
        audience::{Audience, EVERYONE},
        connection::{Socket, clients::Clients},
        disconnect::DisconnectScope,
        room::{
            RoomId, Rooms,
            overlap::{Digests, is_digest},
        },
        socket_ref::SocketRef,
    },
    worker::room_types::is_mark,
};

/// Up to this many rooms of a socket, comparing their names is faster than building a key and looking it up.
const FEW_ROOMS: usize = 4;

/// A view of the sockets and rooms of a shard.
#[derive(Clone, Copy)]
pub(crate) struct Members<'a> {
    clients: &'a Clients,
    rooms: &'a Rooms,
}

impl<'a> Members<'a> {
    pub(crate) fn new(clients: &'a Clients, rooms: &'a Rooms) -> Members<'a> {
        Members { clients, rooms }
    }

    /// The names of a socket's rooms, without the namespace's room and the room of its own id.
    pub(crate) fn room_names(self, socket_ref: &SocketRef) -> Vec<&'a str> {
        let names = self.room_ids(socket_ref).iter().filter_map(|id| Some(self.rooms.get(*id)?.key.room()));
        names.filter(|name| !name.is_empty() && *name != &*socket_ref.socket).collect()
    }

    /// Whether a socket is in a room.
    pub(crate) fn is_in(self, socket_ref: &SocketRef, room: &str) -> bool {
        let ids = self.room_ids(socket_ref);
        if ids.len() <= FEW_ROOMS {
            return ids.iter().filter_map(|id| self.rooms.get(*id)).any(|own| own.key.room() == room);
        }
        let room = self.rooms.find(&RoomKey::new(&socket_ref.namespace, room)).and_then(|id| self.rooms.get(id));
        room.is_some_and(|room| room.contains(&socket_ref.key))
    }

    /// The rooms that a disconnect would remove a client from: those of the socket, or with
    /// `DisconnectScope::Connection` those of all sockets of its connection.
    pub(crate) fn rooms_left_by(self, socket_ref: &SocketRef, leaving: DisconnectScope) -> Vec<RoomId> {
        self.sockets_in(socket_ref, leaving).flat_map(|socket| &socket.rooms).copied().collect()
    }

    /// Those of [`Members::rooms_left_by`] that hold frames for the client.
    pub(crate) fn undelivered_rooms(self, socket_ref: &SocketRef, scope: DisconnectScope) -> Vec<RoomId> {
        let holding = |socket: &Socket| self.rooms.holding_for(&socket_ref.key, &socket.namespace, &socket.rooms);
        self.sockets_in(socket_ref, scope).flat_map(holding).collect()
    }

    fn sockets_in(self, socket_ref: &SocketRef, scope: DisconnectScope) -> impl Iterator<Item = &'a Socket> {
        let sockets = self.clients.get(socket_ref.key).map_or(&[][..], |connection| &connection.sockets);
        sockets.iter().filter(move |socket| scope != DisconnectScope::Namespace || socket.id == socket_ref.socket)
    }

    /// The connections of this shard that an audience selects, each once.
    pub(crate) fn select(self, audience: &Audience) -> IndexSet<ConnKey> {
        let Audience { namespace, rooms, except } = audience;
        let everyone = [ByteString::from_static(EVERYONE)];
        let (mut selected, mut excluded) = (IndexSet::new(), HashSet::new());
        for name in if rooms.is_empty() { &everyone[..] } else { &rooms[..] } {
            self.for_each_named(namespace, name, &mut |key| _ = selected.insert(*key));
        }
        for name in except {
            self.for_each_named(namespace, name, &mut |key| _ = excluded.insert(*key));
        }
        let digests = Digests::among(except);
        let in_digests =
            |key| self.clients.socket_in(key, namespace).is_some_and(|socket| self.is_in_digests(&socket, &digests));
        selected.retain(|key| !excluded.contains(key) && (digests.is_empty() || !in_digests(*key)));
        selected
    }

    /// Calls `each` with the connection of every socket that `name` selects. The name is a socket id or else a room.
    pub(crate) fn for_each_named(self, namespace: &str, name: &str, each: &mut impl FnMut(&ConnKey)) {
        if let Some(key) = self.clients.connection_of_socket(name) {
            // The id may belong to the connection's socket in another namespace.
            let socket = self.clients.get(key).and_then(|connection| connection.socket(namespace));
            if socket.is_some_and(|socket| socket.id == name) {
                each(&key);
            }
        } else if let Some(room) = self.rooms.find(&RoomKey::new(namespace, name)).and_then(|id| self.rooms.get(id)) {
            room.members().for_each(each);
        }
    }

    /// Whether `except` excludes this socket: by its id, by one of its rooms, or by a digest (a packed list of room
    /// hashes).
    pub(crate) fn is_excluded(self, socket: &SocketRef, except: &[ByteString]) -> bool {
        except.iter().any(|name| *name == socket.socket || self.is_in(socket, name))
            || self.is_in_digests(socket, &Digests::among(except))
    }

    /// Replaces each digest (a packed list of room hashes) in `except` with the ids of the local members of `room` that
    /// it excludes.
    pub(crate) fn expand_digests<'e>(self, room: RoomId, except: &'e [ByteString]) -> Cow<'e, [ByteString]> {
        let Some(room) = except.iter().any(|name| is_digest(name)).then(|| self.rooms.get(room)).flatten() else {
            return Cow::Borrowed(except);
        };
        let digests = Digests::among(except);
        let members = room.members().filter_map(|key| self.clients.socket_in(*key, room.key.namespace()));
        let excluded = members.filter(|member| self.is_in_digests(member, &digests)).map(|member| member.socket);
        except.iter().filter(|name| !is_digest(name) || is_mark(name)).cloned().chain(excluded).collect()
    }

    fn is_in_digests(self, socket: &SocketRef, digests: &Digests<'_>) -> bool {
        let contains = |name: &str| digests.contains(name);
        !digests.is_empty() && (contains(&socket.socket) || self.room_names(socket).into_iter().any(contains))
    }

    fn room_ids(self, socket_ref: &SocketRef) -> &'a [RoomId] {
        self.clients.socket(socket_ref).map_or(&[], |socket| &socket.rooms)
    }
}

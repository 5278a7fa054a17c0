//! This shard's part of a listing of sockets or rooms.
//!
//! Each function returns up to one entry more than `limit`, so that the merged page shows whether more exist.

use std::{collections::BTreeMap, time::Instant};

use bytestring::ByteString;
use mesh::wire::sockets::ListEntry;

use crate::{
    formats::conn_key::ConnKey,
    metrics::{Label as _, Transport},
    shard::{
        connection::{Connection, Socket, clients::Clients},
        env::Env,
        handler::{ConnectionInfo, SocketInfo},
        room::Rooms,
        socket_ref::SocketRef,
    },
    worker::rooms::is_hidden,
};

/// Describes the sockets with the lowest ids above `after`.
pub(in crate::shard::gateway) fn sockets(
    env: &Env,
    clients: &Clients,
    rooms: &Rooms,
    selected: &[SocketRef],
    after: &ByteString,
    limit: usize,
    now: Instant,
) -> Vec<ListEntry> {
    let mut selected: Vec<&SocketRef> = selected.iter().filter(|socket_ref| socket_ref.socket > *after).collect();
    let wanted = limit.saturating_add(1);
    if selected.len() > wanted {
        selected.select_nth_unstable_by(wanted, |a, b| a.socket.cmp(&b.socket));
        selected.truncate(wanted);
    }
    let entries = selected.into_iter().filter_map(|socket_ref| {
        let connection =
            clients.get(socket_ref.key).map(|connection| connection_info(env, socket_ref.key, connection, now));
        let body = serde_json::to_string(&socket_info(rooms, clients.socket(socket_ref)?, connection)).ok()?;
        Some(ListEntry { id: socket_ref.socket.clone(), body: body.into() })
    });
    entries.collect()
}

/// Lists the sockets' rooms with names above `after`, each with the number of these sockets in it. Rooms that are named
/// after a socket id are left out.
pub(in crate::shard::gateway) fn rooms(
    env: &Env,
    clients: &Clients,
    rooms: &Rooms,
    selected: &[SocketRef],
    after: &ByteString,
    limit: usize,
) -> Vec<ListEntry> {
    let mut members: BTreeMap<&str, u64> = BTreeMap::new();
    for socket in selected.iter().filter_map(|socket_ref| clients.socket(socket_ref)) {
        let own = socket.rooms.iter().filter_map(|id| rooms.get(*id));
        let own = own.filter(|room| !room.is_namespace() && room.key.namespace() == &*socket.namespace);
        for name in own.map(|room| room.key.room()).filter(|name| *name > &**after && !is_hidden(name)) {
            *members.entry(name).or_default() += 1;
        }
    }
    let named =
        members.into_iter().filter(|(name, _)| env.context.locate_socket(name).is_none()).take(limit.saturating_add(1));
    named.map(|(name, members)| ListEntry { id: name.into(), body: members.to_string().into() }).collect()
}

fn socket_info(rooms: &Rooms, socket: &Socket, connection: Option<ConnectionInfo>) -> SocketInfo {
    let rooms = socket.rooms.iter().filter_map(|room| rooms.get(*room));
    let rooms =
        rooms.filter(|room| !room.is_namespace() && *room.key.room() != *socket.id && !is_hidden(room.key.room()));
    let identity = socket.identity.as_deref();
    SocketInfo {
        id: socket.id.to_string(),
        user: identity.and_then(|identity| identity.user.as_ref()).map(ToString::to_string),
        info: identity.and_then(|identity| identity.public_info()).map(ToOwned::to_owned),
        rooms: rooms.map(|room| room.key.room().to_owned()).collect(),
        connection,
    }
}

fn connection_info(env: &Env, key: ConnKey, connection: &Connection, now: Instant) -> ConnectionInfo {
    ConnectionInfo {
        id: format!("{}-{}-{}", env.context.node.0, env.shard, key.serial),
        node: env.settings.config.cluster.node.clone(),
        transport: Transport::from(connection.session.transport()).as_str().to_owned(),
        address: connection.address,
        age_s: env.uptime_seconds(now).saturating_sub(connection.opened),
    }
}

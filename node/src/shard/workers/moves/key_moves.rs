//! What sets a move to the worker of a key apart from a resume: the rooms that it carries, and how a failure is handled.

use std::time::Instant;

use bytestring::ByteString;

use super::audit;
use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    metrics::{CauseClass, KeyMove},
    shard::{
        socket_ref::SocketRef,
        workers::{
            clients::key_role::Role,
            host::Host,
            sockets::{admission::rooms_of, changes::Changes},
        },
    },
    trace::Cause,
    worker::{command::Change, event::Event, room_types::parse_name, route::activity::Fault},
};

/// The most names that a move leaves behind, and the length of each.
const NAMES_MAX: usize = 1_024;
const NAME_BYTES_MAX: usize = 256;

/// Records keys or rooms that stay with the old worker of a moving connection.
pub(super) fn leave_behind<'a>(gateway: &mut impl Host, key: ConnKey, names: impl Iterator<Item = &'a str>) {
    let Some(plan) = gateway.workers_mut().connections.moves_mut().plan_mut(key) else { return };
    let free = NAMES_MAX.saturating_sub(plan.left_behind.len());
    plan.left_behind.extend(names.filter(|name| name.len() <= NAME_BYTES_MAX).take(free).map(ByteString::from));
}

/// Sends those names to the new worker, which then leaves out the carried values that refer to them.
pub(super) fn send_left_behind(gateway: &impl Host, key: ConnKey) {
    let connections = &gateway.workers().connections;
    if let Some(plan) = connections.moves().plan(key).filter(|plan| plan.for_key.is_some()) {
        connections.notify(key, |conn| Event::LeftBehind(conn, &plan.left_behind));
    }
}

/// Those of a moving socket's `rooms` that it stays in.
pub(super) fn carried_rooms(gateway: &impl Host, socket: &SocketRef, rooms: &[ByteString]) -> Vec<ByteString> {
    let connections = &gateway.workers().connections;
    let late = connections
        .get(socket.key)
        .filter(|_| connections.moves().is_for_key(socket.key))
        .and_then(|it| it.late_keys());
    let carried = rooms.iter().filter(|room| late.is_none_or(|late| late.carries(&socket.namespace, room)));
    let carried = Vec::from_iter(carried.cloned());
    gateway.env().context.metrics.worker_key_rooms_dropped.inc_by((rooms.len() - carried.len()) as u64);
    carried
}

/// Takes a connection's sockets out of the rooms that stay behind, before their `disconnect` handlers send to those.
///
/// A recovered socket carries no room. It leaves them only at its admission, so that it misses nothing in those that the
/// new worker's middleware joins again.
pub(crate) fn leave_old_rooms(gateway: &mut impl Host, key: ConnKey, now: Instant) {
    for socket in gateway.clients().sockets_of(key) {
        let Some(late) = gateway.workers().connections.get(key).and_then(|it| it.late_keys()) else { return };
        let is_recovered = late.is_recovered();
        let mut rooms = rooms_of(gateway, &socket);
        rooms.retain(|room| !late.carries(&socket.namespace, room));
        leave_behind(gateway, key, rooms.iter().map(|room| parse_name(room).0));
        if !is_recovered {
            gateway.env().context.metrics.worker_key_rooms_dropped.inc_by(rooms.len() as u64);
            Changes::new(gateway, &socket, now).apply(&Change::Leave(rooms), &[]);
        }
    }
}

/// Records that a connection's sockets have been sent to their new worker.
pub(super) fn note_restored(gateway: &mut impl Host, key: ConnKey) {
    let Some(role) = gateway.workers().connections.moves().plan(key).and_then(|plan| plan.for_key) else { return };
    // Only now, because a handler that the old worker had still to run may have joined a room.
    let rooms = all_rooms(gateway, key);
    let Some(owned) = gateway.workers_mut().connections.get_mut(key) else { return };
    if role == Role::Event {
        owned.late_keys_mut().set_first_rooms(rooms);
    }
    if !owned.outlives_worker()
        && let Some(saved) = &mut owned.saved
    {
        saved.forget_states();
    }
}

/// The rooms of a connection's sockets, each with its namespace.
pub(super) fn all_rooms(gateway: &impl Host, key: ConnKey) -> Vec<(ByteString, ByteString)> {
    let mut rooms = Vec::new();
    for socket in gateway.clients().sockets_of(key) {
        rooms.extend(rooms_of(gateway, &socket).into_iter().map(|room| (socket.namespace.clone(), room)));
    }
    rooms
}

/// Records why a connection cannot reach the worker of its key. The caller then closes it.
pub(super) fn note_failure(gateway: &mut impl Host, key: ConnKey, result: KeyMove, now: Instant) {
    let context = &gateway.env().context;
    let Some((client, owned)) = gateway.clients().get(key).zip(gateway.workers().connections.get(key)) else { return };
    context.metrics.worker_key_moves.of(result).inc();
    warn_limited!(reason = result.description(), "closing a connection that could not move to the worker of its key");
    if result == KeyMove::Refused {
        context.workers.routing().activity().note(Fault::Refusal, now);
        audit::announce_reconnect(context, client.address, &owned.link.hello().id);
    }
    gateway.clients_mut().explain(key, Cause::new(CauseClass::Continuity, "move_failed", result.description()));
}

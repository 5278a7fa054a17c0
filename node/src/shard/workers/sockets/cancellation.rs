//! Ends the attempts to recover a session.

use std::time::Instant;

use crate::{
    formats::conn_key::ConnKey,
    shard::{recovery::Kind, socket_ref::SocketRef, workers::host::Host},
};

/// Forgets a CONNECT that will not be admitted. Its session is left to the client's next attempt.
pub(crate) fn cancel(gateway: &mut impl Host, socket: &SocketRef, now: Instant) {
    gateway.workers_mut().sessions.connects.refuse(socket);
    end_attempt(gateway, socket, Some(Kind::Away), now);
}

pub(crate) fn cancel_all(gateway: &mut impl Host, key: ConnKey, now: Instant) {
    let sockets: Vec<SocketRef> = gateway.workers().sessions.attempts.of_connection(key).cloned().collect();
    sockets.iter().for_each(|socket| cancel(gateway, socket, now));
    gateway.workers_mut().sessions.connects.remove_connection(key);
}

/// Removes an attempt. If it holds its session, writes a last record of this kind.
pub(crate) fn end_attempt(gateway: &mut impl Host, socket: &SocketRef, last_record: Option<Kind>, now: Instant) {
    let Some(attempt) = gateway.workers_mut().sessions.attempts.remove(socket) else { return };
    if let Some((id, record)) = last_record.and_then(|kind| attempt.last_record(kind)) {
        gateway.write_last_record(socket, id, &record, now);
    }
    for room in attempt.rooms() {
        let Some(id) = gateway.rooms().find(room) else { continue };
        gateway.rooms_mut().get_mut(id).into_iter().for_each(|room| room.joining -= 1);
        gateway.release_room(id, now);
    }
}

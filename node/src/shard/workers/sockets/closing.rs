//! The end of a worker's connection.

use std::time::{Duration, Instant};

use protocol::engine::session::CloseReason;

use super::{cancellation::cancel_all, replayer};
use crate::{
    formats::conn_key::ConnKey,
    shard::{
        disconnect::DisconnectReason,
        workers::{
            clients::{connections::Ending, resume::Phase},
            host::Host,
        },
    },
};

/// How long a worker may take to park a session. It first lets the handlers of the client's last events finish.
const PARK_WAIT: Duration = Duration::from_secs(2);

/// Ends everything that worker mode has for a connection.
pub(crate) fn detach(gateway: &mut impl Host, key: ConnKey, reason: CloseReason, now: Instant) {
    cancel_all(gateway, key, now);
    gateway.workers_mut().connections.detach(key, reason);
    if let Some(recorder) = gateway.env().context.workers.recorder() {
        recorder.note_closed((gateway.env().shard, key));
    }
}

/// Closes a connection's transport after all earlier output.
pub(crate) fn close(gateway: &mut impl Host, key: ConnKey, reason: CloseReason, now: Instant) {
    queue_output(gateway, key, now);
    gateway.close(key, reason, now);
    // A polling session stays until its client has fetched the rest. Neither its rooms nor its worker wait for that.
    gateway.remove_sockets(key, DisconnectReason::Closed(reason), now);
    detach(gateway, key, reason, now);
}

/// As [`close`], but the worker keeps the connection until it has received what the client has written.
///
/// Output that follows is dropped. A recoverable session replays it, because the client's token does not show it.
pub(crate) fn close_gracefully(gateway: &mut impl Host, key: ConnKey, reason: CloseReason, now: Instant) {
    let connections = &gateway.workers().connections;
    let has_receiver = connections.get(key).is_some_and(|owned| owned.outlives_worker() || !owned.link.has_ended());
    // A client writes no event before it has a socket.
    if !has_receiver || gateway.clients().get(key).is_none_or(|connection| connection.sockets.is_empty()) {
        return close(gateway, key, reason, now);
    }
    queue_output(gateway, key, now);
    gateway.workers_mut().connections.get_mut(key).map(|owned| owned.ending.get_or_insert(Ending::Reading));
    if !gateway.workers().connections.is_moving(key) {
        gateway.workers_mut().connections.cancel_claims(key);
    }
    gateway.close_gracefully(key, reason, now);
}

/// Returns whether a connection whose input has ended must stay until its worker has parked its sessions. The handler
/// of a last event may join a room, and a session that lacks a join of its worker cannot be recovered.
pub(crate) fn await_park(gateway: &mut impl Host, key: ConnKey, reason: CloseReason, now: Instant) -> bool {
    let connections = &gateway.workers().connections;
    let waits = connections.get(key).is_some_and(|it| it.ending == Some(Ending::Reading) && !it.link.has_ended())
        && has_worker(gateway, key)
        && has_sessions(gateway, key);
    if waits {
        cancel_all(gateway, key, now);
        gateway.workers_mut().connections.await_park(key, reason, now + PARK_WAIT);
    }
    waits
}

/// Removes a socket that has waited for its `PARK`, and the connection after the last one.
pub(crate) fn handle_parked(gateway: &mut impl Host, key: ConnKey, namespace: &str, now: Instant) {
    let reason = gateway.workers().connections.parks_after(key);
    if let Some((reason, socket)) = reason.zip(gateway.clients().socket_in(key, namespace)) {
        gateway.remove_socket(&socket, DisconnectReason::Closed(reason), now);
        if !has_sessions(gateway, key) {
            close(gateway, key, reason, now);
        }
    }
}

/// Whether all of the connection's sockets currently exist in its worker. That is false during a move between workers,
/// from when the old one starts to release them until the new one has accepted them all.
fn has_worker(gateway: &impl Host, key: ConnKey) -> bool {
    let connections = &gateway.workers().connections;
    connections.moves().phase(key) != Some(Phase::Releasing)
        && gateway.clients().sockets_of(key).iter().all(|socket| connections.is_at_worker(key, &socket.namespace))
}

fn has_sessions(gateway: &impl Host, key: ConnKey) -> bool {
    gateway.clients().get(key).is_some_and(|connection| connection.sockets.iter().any(|it| it.recovery.is_some()))
}

/// Moves everything that waits for the connection into its own output.
fn queue_output(gateway: &mut impl Host, key: ConnKey, now: Instant) {
    let sockets = gateway.clients().sockets_of(key);
    sockets.iter().for_each(|socket| replayer::cancel_all(gateway, socket, now));
    gateway.delivery().take_from_rooms(key);
}

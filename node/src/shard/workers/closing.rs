//! The end of a worker's connection.

use std::time::Instant;

use protocol::engine::session::CloseReason;

use super::{host::Host, restorer::Restorer};
use crate::{formats::conn_key::ConnKey, shard::disconnect::DisconnectReason};

/// Ends everything that worker mode has for a connection.
pub(crate) fn detach(gateway: &mut impl Host, key: ConnKey, reason: CloseReason, now: Instant) {
    Restorer::new(gateway, now).cancel_all(key);
    gateway.parts().workers.connections.detach(key, reason);
}

/// Closes a connection's transport after all earlier output.
pub(super) fn close(gateway: &mut impl Host, key: ConnKey, reason: CloseReason, now: Instant) {
    let sockets = gateway.clients().sockets_of(key);
    let mut delivery = gateway.parts().delivery();
    sockets.iter().for_each(|socket| delivery.release(socket, std::iter::empty()));
    delivery.take_from_rooms(key);
    gateway.close(key, reason, now);
    // A polling session stays until its client has fetched the rest. Neither its rooms nor its worker wait for that.
    gateway.remove_sockets(key, DisconnectReason::Closed(reason), now);
    detach(gateway, key, reason, now);
}

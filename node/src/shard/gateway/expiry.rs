//! Finds the connections whose tokens have expired or were revoked.
//!
//! A connection's timer also fires when the first token of its sockets expires. The client is notified, and closed
//! shortly after unless it sends a newer token. The stock client then reconnects with the token that its `auth` has.
//!
//! Invariant: one second after its token has expired, a socket receives nothing and nothing is done for it. A refresh
//! by another socket of the same connection does not postpone that.

use std::time::{Duration, Instant};

use serde_json::json;

use super::unicast::Unicast;
use crate::{
    formats::{conn_key::ConnKey, envelope},
    runtime::clock,
    shard::{
        connection::{Connection, clients::Clients},
        env::Env,
        socket_ref::SocketRef,
    },
};

/// The event that notifies a client that its token has expired.
const EXPIRED: &str = "auth:expired";

/// How long the client has to send a newer token. A polling client gets the notice with its next poll.
const GRACE: Duration = Duration::from_millis(250);

/// A token has expired and the grace period is over: the connection has to be closed.
pub(super) struct Expired;

/// Sets the connection's timer for the earliest expiry among its sockets' tokens.
pub(super) fn schedule(clients: &mut Clients, env: &Env, key: ConnKey, now: Instant) {
    let Some(connection) = clients.get_mut(key) else { return };
    let first = connection.sockets.iter().filter_map(|socket| socket.identity.as_deref()?.expires_at()).min();
    let left = first.map(|at| Duration::from_millis(at.saturating_mul(1_000).saturating_sub(clock::wall_ms())));
    if connection.expiry_notified && left == Some(Duration::ZERO) {
        return;
    }
    connection.expiry_notified = false;
    connection.auth_deadline = left.and_then(|left| now.checked_add(left)).map(Box::new);
    clients.arm_timer(env, key);
}

/// Notifies the client of each token that has expired. Fails if the client was notified a grace period ago.
pub(super) fn check(unicast: &mut Unicast<'_>, key: ConnKey, now: Instant) -> Result<(), Expired> {
    let is_due = |connection: &&mut Connection| connection.auth_deadline.as_deref().is_some_and(|until| *until <= now);
    let Some(connection) = unicast.clients.get_mut(key).filter(is_due) else { return Ok(()) };
    if connection.expiry_notified {
        return Err(Expired);
    }
    let expired = connection.sockets.iter().filter_map(|socket| {
        let at = socket.identity.as_deref()?.expires_at().filter(|at| at.saturating_mul(1_000) <= clock::wall_ms())?;
        Some((SocketRef { key, namespace: socket.namespace.clone(), socket: socket.id.clone() }, at))
    });
    let expired: Vec<(SocketRef, u64)> = expired.collect();
    if expired.is_empty() {
        // No token has expired after all: its socket has disconnected, or the clock was set back.
        schedule(unicast.clients, unicast.env, key, now);
        return Ok(());
    }
    (connection.expiry_notified, connection.auth_deadline) = (true, Some(Box::new(now + GRACE)));
    for (socket_ref, expires_at) in expired {
        let notice = envelope::notice(&socket_ref.namespace, EXPIRED, &json!({ "expires_at": expires_at }));
        unicast.send_payload(&socket_ref, &notice);
    }
    Ok(())
}

/// The connections that have a socket with a revoked token.
pub(super) fn revoked(clients: &Clients, env: &Env) -> Vec<ConnKey> {
    let is_revoked = |connection: &Connection| {
        let revoked = env.context.authenticator.revoked();
        let mut identities = connection.sockets.iter().filter_map(|socket| socket.identity.as_deref());
        identities.any(|identity| revoked.check(identity).is_err())
    };
    clients.iter().filter(|(_, connection)| is_revoked(connection)).map(|(key, _)| key).collect()
}

#[cfg(test)]
mod tests;

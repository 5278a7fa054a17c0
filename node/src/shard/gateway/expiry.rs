//! Clients that are nobody any more: their tokens expired (`interface.md` 1.1) or were revoked.
//!
//! The one timer of a connection fires when the first token of its sockets ends, too. The client is told, and closed a moment later
//! unless a newer token came: the stock client comes back by itself, and shows whatever token its `auth` has by then.
//!
//! Invariant: nothing reaches a socket, and nothing is done for it, a second after its token ended; no refresh of another socket
//! of its connection puts that off.

use std::time::{Duration, Instant};

use protocol::engine::session::CloseReason;
use serde_json::json;

use super::{Asker, Gateway};
use crate::{
    shard::{connection::Connection, handler::Identity},
    util::{clock, conn_key::ConnKey, envelope},
};

/// What a client is told whose token ended.
const EXPIRED: &str = "auth:expired";
/// How long it may take to answer with a newer one; polling clients learn it by their next poll.
const GRACE: Duration = Duration::from_millis(250);

impl Gateway {
    /// Notes until when all sockets of a connection are whom they were admitted as.
    pub(super) fn note_expiry(&mut self, key: ConnKey, now: Instant) {
        let Some(connection) = self.connections.get_mut(key) else { return };
        let first = connection.sockets.iter().filter_map(|socket| socket.identity.as_deref()?.expires_at()).min();
        let left = first.map(|at| Duration::from_millis(at.saturating_mul(1_000).saturating_sub(clock::wall_ms())));
        if connection.told_expired && left == Some(Duration::ZERO) {
            return;
        }
        connection.told_expired = false;
        connection.known_until = left.and_then(|left| now.checked_add(left));
        self.arm(key);
    }

    /// Tells a client that a token of its ended, or closes its connection if that was a moment ago. Whether it is closed.
    pub(super) fn expire(&mut self, key: ConnKey, now: Instant) -> bool {
        let due = |connection: &&mut Connection| connection.known_until.is_some_and(|until| until <= now);
        let Some(connection) = self.connections.get_mut(key).filter(due) else { return false };
        if connection.told_expired {
            self.close(key, CloseReason::Unauthorized, now);
            return true;
        }
        let ended =
            |identity: &Identity| identity.expires_at().filter(|at| at.saturating_mul(1_000) <= clock::wall_ms());
        let sockets = connection.sockets.iter().filter_map(|socket| {
            let at = ended(socket.identity.as_deref()?)?;
            Some((Asker { key, namespace: socket.namespace.clone(), socket: socket.id.clone() }, at))
        });
        let sockets: Vec<(Asker, u64)> = sockets.collect();
        if sockets.is_empty() {
            // That socket has left, or the clock was set back.
            self.note_expiry(key, now);
            return false;
        }
        (connection.told_expired, connection.known_until) = (true, Some(now + GRACE));
        for (asker, expires_at) in sockets {
            let notice = envelope::notice(&asker.namespace, EXPIRED, &json!({ "expires_at": expires_at }));
            self.give(&asker, &notice);
        }
        false
    }

    /// Closes the connections of those whose tokens are revoked. They learn why when they come back.
    pub(super) fn handle_revoked(&mut self, now: Instant) {
        let context = self.context.clone();
        let is_concerned = |connection: &Connection| {
            let revoked = context.gate.revoked();
            let mut identities = connection.sockets.iter().filter_map(|socket| socket.identity.as_deref());
            identities.any(|identity| revoked.judge(identity).is_err())
        };
        let concerned = self.connections.iter().filter(|(_, connection)| is_concerned(connection));
        for key in concerned.map(|(key, _)| key).collect::<Vec<_>>() {
            self.close(key, CloseReason::Unauthorized, now);
        }
    }
}

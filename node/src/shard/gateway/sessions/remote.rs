//! Supports sessions whose WebSocket arrives at a different node than their polling handshake did. Either the session
//! moves to the WebSocket's node, or that node relays the WebSocket.

use std::time::Instant;

use protocol::{engine::session::CloseReason, sid::Sid};

use super::Gateway;
use crate::shard::{session_moves::SessionMoves, workers::sockets::closing};

impl Gateway {
    pub(crate) fn session_moves_mut(&mut self) -> &mut SessionMoves {
        &mut self.session_moves
    }

    /// Registers a WebSocket that this node relays, so that a drain ends it. Returns the id for `remove_relay`.
    pub(crate) fn add_relay(&mut self, sid: Sid) -> usize {
        self.overload.add_forwarded(sid)
    }

    pub(crate) fn remove_relay(&mut self, id: usize) {
        self.overload.remove_forwarded(id);
    }

    /// Closes a session so that its client reconnects, because the node that relays its WebSocket is draining.
    pub(crate) fn shed_forwarded(&mut self, sid: &Sid, now: Instant) {
        if let Some(key) = self.clients.find_session(sid) {
            self.shed(key, CloseReason::Draining, now);
        }
    }

    /// Whether a session is open and has no buffered output for its client.
    pub(crate) fn is_idle_session(&self, sid: &Sid) -> bool {
        let connection = self.clients.find_session(sid).and_then(|key| self.clients.get(key));
        connection.is_some_and(|it| !it.session.is_closed() && it.session.buffered_bytes() == 0)
    }

    /// Removes a session that no request has used, because another node serves its client. The client stays connected,
    /// so no disconnect is traced or counted.
    pub(crate) fn discard_session(&mut self, sid: &Sid, now: Instant) {
        let Some(key) = self.clients.find_session(sid) else { return };
        let Some(removed) = self.clients.remove(key) else { return };
        closing::detach(self, key, CloseReason::TransportClose, now);
        self.env.context.metrics.connections.of(removed.session.transport().into()).dec();
    }
}

//! Runs the timer of a connection, which serves all of its deadlines.

use std::time::Instant;

use protocol::engine::session::CloseReason;

use crate::{
    formats::conn_key::ConnKey,
    metrics::RejectReason,
    shard::{
        gateway::{Gateway, expiry},
        workers::sockets::closing,
    },
};

impl Gateway {
    /// When the `socketio.connect_timeout` of a connection started. `None` once its client has joined a namespace.
    pub(crate) fn connecting_since(&self, key: ConnKey) -> Option<Instant> {
        self.clients.get(key)?.connecting_since.as_deref().copied()
    }

    /// Handles a connection's timer by checking all of its deadlines: the connect timeout, token expiry, delayed input,
    /// missing binary attachments and the heartbeat.
    pub(in crate::shard::gateway) fn handle_connection_timer(&mut self, key: ConnKey, now: Instant) {
        let timeout = self.env.settings.config.socketio.connect_timeout;
        let Some(connection) = self.clients.get_mut(key) else { return };
        connection.limiter.free_if_idle(now);
        if connection.connecting_since.take_if(|since| **since + timeout <= now).is_some() {
            self.tally.rejected.push(RejectReason::ConnectTimeout);
            return self.close(key, CloseReason::ConnectTimeout, now);
        }
        if expiry::check(&mut self.unicast(), key, now).is_err() {
            return self.close(key, CloseReason::Unauthorized, now);
        }
        self.resume_input(key, now);
        let Some(connection) = self.clients.get_mut(key) else { return };
        if connection.limiter.assemble_by().is_some_and(|by| by <= now) {
            self.tally.rejected.push(RejectReason::Assembly);
            self.explain_close(key, RejectReason::Assembly.into());
            return self.close(key, CloseReason::ParseError, now);
        }
        let graceful = connection.session.graceful_close_reason();
        connection.session.handle_timeout(now);
        // If the session was closing gracefully and its time for that has just run out, notify the worker now. The
        // session itself may end later, because it waits for a polling client to fetch the close packet.
        match graceful.filter(|_| !connection.session.is_closing_gracefully() && !connection.session.is_closed()) {
            Some(reason) => closing::close(self, key, reason, now),
            None => self.drive(key, now),
        }
    }
}

//! Closes sessions from the server's side, and removes the connections whose session has ended.
//!
//! Invariant: a connection that a client has used is removed only by `remove_connection`, which leaves its rooms, ends
//! its WebSocket, frees its permit and completes its poll.

use std::time::Instant;

use protocol::engine::session::CloseReason;

use super::Gateway;
use crate::{
    formats::conn_key::ConnKey,
    metrics::{CauseClass, RejectReason},
    shard::{
        connection::{input_limits, lifecycle},
        handler::DisconnectReason,
        message::ShedResult,
        trace::{Tracer, causes},
        workers::sockets::closing,
    },
    state::motive::Motive,
    trace::Cause,
};

impl Gateway {
    /// Reports to the trace and to the connection's worker why the connection is about to be closed.
    pub(crate) fn explain_close(&mut self, key: ConnKey, cause: Cause) {
        self.workers.connections.notify_cause(key, cause.text());
        self.clients.explain(key, cause);
    }

    /// Ends a session from the server's side.
    pub(in crate::shard::gateway) fn close(&mut self, key: ConnKey, reason: CloseReason, now: Instant) {
        // A polling connection is counted after its last poll, when it no longer has its worker.
        if matches!(reason, CloseReason::Rebalanced | CloseReason::ServerClose)
            && let Some(cause) = self.workers.link_of(key).and_then(|link| causes::departure(&self.env.context, link))
        {
            self.clients.explain(key, cause);
        }
        let Some(connection) = self.clients.get_mut(key) else { return };
        let first_reason = connection.limiter.lingers().map(|(reason, _)| reason);
        if let Some(first_reason) = first_reason.or_else(|| self.workers.connections.parks_after(key)) {
            return self.remove_connection(key, first_reason, now);
        }
        input_limits::end_backlog(connection, &mut self.tally);
        self.close_session(key, reason, now);
    }

    /// Ends a session whose latest message was rejected. Its earlier, queued messages may still be processed, as on a
    /// stock server.
    pub(super) fn close_after_input(&mut self, key: ConnKey, reason: CloseReason, now: Instant) {
        if lifecycle::keeps_input(reason) { self.close_session(key, reason, now) } else { self.close(key, reason, now) }
    }

    fn close_session(&mut self, key: ConnKey, reason: CloseReason, now: Instant) {
        let Some(connection) = self.clients.get_mut(key) else { return };
        self.workers.connections.abort_graceful_close(key);
        // A closed polling session remains until its last poll, so clear its deadlines: an expired one would fire
        // repeatedly until then.
        connection.auth_deadline = None;
        connection.limiter.end_assembly();
        connection.session.close(reason, now);
        self.drive(key, now);
    }

    /// Ends a session so that its client reconnects. A worker still receives what the client has written.
    pub(in crate::shard::gateway) fn shed(&mut self, key: ConnKey, reason: CloseReason, now: Instant) {
        self.clients.explain(key, causes::by_node(reason));
        if self.workers.is_enabled() {
            closing::close_gracefully(self, key, reason, now);
        } else {
            self.close(key, reason, now);
        }
    }

    /// Closes up to `count` connections so that their clients reconnect. `motive` is set only in an automatic
    /// rebalance, and gives its reason.
    pub(in crate::shard::gateway) fn shed_some(
        &mut self,
        count: usize,
        reason: CloseReason,
        motive: Option<Motive>,
        now: Instant,
    ) -> ShedResult {
        let (workers, ping_timeout) = (&self.workers, self.env.settings.session.ping_timeout);
        let may_move = |key| match motive {
            None => true,
            // Skip a session that has already ended, and only awaits its last poll.
            Some(_) if workers.is_enabled() && workers.link_of(key).is_none() => false,
            // Skip a client that `workers.route_by` would send back to the same worker.
            Some(_) if workers.connections.has_route(key) => false,
            // Skip a client of an old worker that stays to finish its clients, because the client would lose its state.
            Some(_) if workers.link_of(key).is_some_and(|link| link.lingers()) => false,
            // The queueing delay keeps growing. Move only clients of the workers that lag, as the others may keep up.
            Some(Motive::Backlog) => workers.link_of(key).is_some_and(|it| it.wait().duration(now) > ping_timeout / 2),
            Some(Motive::Wait | Motive::Overshoot | Motive::Uneven) => true,
        };
        let mut round = self.overload.begin_shedding(count, motive, &self.clients, may_move);
        while let Some(key) = self.overload.next_to_shed(&mut round, &mut self.clients, &self.pending) {
            if let Some(motive) = motive {
                self.explain_close(key, Cause::new(CauseClass::Move, motive.code(), motive.description()));
            }
            self.shed(key, reason, now);
        }
        self.overload.end_shedding(round, reason, &self.clients, &mut self.outgoing)
    }

    /// Trims the rooms' caches, and closes the connections that the memory pressure requires, if any.
    pub(in crate::shard::gateway) fn relieve_memory(&mut self, now: Instant) {
        self.slots.trim_caches(now);
        let longest = self.overload.longest_queues(&self.env, &mut self.clients, now);
        for &key in &longest {
            self.tally.rejected.push(RejectReason::Memory);
            let text = "memory ran short, and this client had one of the longest queues";
            self.explain_close(key, Cause::new(CauseClass::SlowReader, CloseReason::SlowConsumer.as_str(), text));
            self.close(key, CloseReason::SlowConsumer, now);
        }
        if !longest.is_empty() {
            // Their part of the rooms' logs must be free before the next sample.
            self.clients.trim_logs(&mut self.rooms);
        }
        for (key, reason) in self.overload.relieve_memory(&self.env, &self.clients, now) {
            self.tally.rejected.push(RejectReason::Memory);
            self.close(key, reason, now);
        }
    }

    /// Handles the end of a session, after its last input.
    pub(super) fn end_input(&mut self, key: ConnKey, reason: CloseReason, now: Instant) {
        if !closing::await_park(self, key, reason, now) {
            self.remove_connection(key, reason, now);
        }
    }

    /// Removes a connection whose session has ended.
    fn remove_connection(&mut self, key: ConnKey, reason: CloseReason, now: Instant) {
        let Some(connection) = self.clients.get_mut(key) else { return };
        input_limits::end_backlog(connection, &mut self.tally);
        self.remove_sockets(key, DisconnectReason::Closed(reason), now);
        Tracer::new(&self.env, &mut self.clients).connection_ended(key, reason, self.workers.link_of(key), now);
        let is_cut = reason == CloseReason::TransportError && self.clients.traced().cause(key).is_none();
        let Some(removed) = self.clients.remove(key) else { return };
        self.queues.remove_connection(key);
        self.session_moves.note_ended(removed.sid);
        // For a stock server, a WebSocket that ends without a close frame has closed, and has not failed.
        closing::detach(self, key, if is_cut && !removed.polls() { CloseReason::TransportClose } else { reason }, now);
        lifecycle::end(removed, reason, &self.env, &mut self.rooms, &mut self.tally);
    }
}

//! Processes a session's messages at once, or queues them for as long as a limit, a move or a routing key delays them.
//!
//! Invariant: a connection's messages are processed in arrival order, even if they were delayed and its client has since
//! left.

use std::time::Instant;

use protocol::{
    engine::{Message, session::CloseReason},
    socketio::Packet,
};

use super::Gateway;
use crate::{
    formats::conn_key::ConnKey,
    shard::{
        connection::{
            client_limiter::{Flood, Input},
            input_limits,
        },
        workers::moves::router::Router,
    },
};

impl Gateway {
    /// Decodes an Engine.IO message. Processes it now if the connection's limits allow, and queues it otherwise.
    pub(super) fn handle_message(&mut self, key: ConnKey, message: Message, now: Instant) {
        let Some(connection) = self.clients.get_mut(key) else { return };
        let rejected = self.tally.rejected.len();
        let input = match input_limits::decode(connection, message, &self.env, &mut self.tally, now) {
            Ok(Some(input)) => input,
            Ok(None) => return,
            Err(reason) => {
                if let Some(&why) = self.tally.rejected.get(rejected) {
                    self.explain_close(key, why.into());
                }
                return self.close_after_input(key, reason, now);
            }
        };
        let connections = &self.workers.connections;
        let many_reads = self.pending.has_many_reads(key);
        if connections.is_moving(key) {
            connection.limiter.exempt_backlog();
            // The move may be waiting for a handler that waits for this ack.
            if matches!(input, Input::Packet(Packet::Ack { .. })) && connections.takes_acks(key) {
                return self.dispatch(key, input, now);
            }
        }
        let limiter = &mut connection.limiter;
        let charged = match limiter.resume_at().or_else(|| connections.delays_input(key, &input, limiter, now)) {
            None => input_limits::charge(connection, &input, many_reads, |id| self.queues.is_full(id), &self.env, now),
            Some(resume_at) => Err(resume_at),
        };
        let Err(resume_at) = charged.and_then(|()| self.route(key, &input, now)) else {
            return self.dispatch(key, input, now);
        };
        let Some(connection) = self.clients.get_mut(key) else { return };
        match connection.limiter.enqueue(&self.env.settings.client_limits, input, resume_at) {
            Ok(()) => connection.apply_backpressure(),
            Err(Flood) => self.close(key, CloseReason::RateLimited, now),
        }
    }

    /// Processes the queued input that the limits now allow. Called when the connection's timer fires.
    pub(in crate::shard::gateway) fn resume_input(&mut self, key: ConnKey, now: Instant) {
        let Some(connection) = self.clients.get_mut(key).filter(|it| it.limiter.has_backlog()) else { return };
        let lingers = connection.limiter.lingers();
        if connection.limiter.is_full() {
            input_limits::extend_deadlines(connection, &self.env, now);
        }
        while let Some(connection) = self.clients.get_mut(key)
            && let Some(input) = connection.limiter.dequeue()
        {
            let many_reads = self.pending.has_many_reads(key);
            let delay = self.workers.connections.delays_input(key, &input, &mut connection.limiter, now);
            let charged = if let Some(resume_at) = delay {
                Err(resume_at)
            } else {
                input_limits::charge(connection, &input, many_reads, |id| self.queues.is_full(id), &self.env, now)
            };
            let Err(resume_at) = charged.and_then(|()| self.route(key, &input, now)) else {
                self.dispatch(key, input, now);
                continue;
            };
            let Some(connection) = self.clients.get_mut(key) else { return };
            connection.limiter.postpone(input, resume_at);
            if lingers.is_none_or(|(_, until)| now < until) {
                return connection.apply_backpressure();
            }
            break;
        }
        if let Some(connection) = self.clients.get_mut(key) {
            input_limits::end_backlog(connection, &mut self.tally);
        }
        if let Some((reason, _)) = lingers {
            self.end_input(key, reason, now);
        }
    }

    /// Applies the rules of `workers.route_by`. If the input must wait for the worker of its key, fails with the time at
    /// which to try it again.
    fn route(&mut self, key: ConnKey, input: &Input, now: Instant) -> Result<(), Instant> {
        match input {
            Input::Packet(packet) if self.workers.reads_packets() => Router::new(self, now).check_input(key, packet),
            Input::Packet(_) | Input::Raw(_) => Ok(()),
        }
    }

    pub(in crate::shard::gateway) fn dispatch(&mut self, key: ConnKey, input: Input, now: Instant) {
        match input {
            Input::Packet(packet) => {
                self.clients.traced().probe(key).inspect(|probe| probe.show_received(&packet));
                self.handle_packet(key, packet, now);
            }
            Input::Raw(message) => {
                let response = self.query_handler(key, now, |handler| handler.on_message(message)).flatten();
                if let (Some(response), Some(connection)) = (response, self.clients.get_mut(key)) {
                    connection.send(response);
                    self.clients.mark_dirty(key);
                }
            }
        }
    }
}

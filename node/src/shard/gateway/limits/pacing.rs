//! Passes a connection's input to the handler at the pace that its limits allow.
//!
//! Input waits for a rate limit, for room among the connection's unanswered reads, or for a slow handler. It is processed in
//! arrival order, also after the client has disconnected.

use std::time::{Duration, Instant};

use protocol::{engine::session::CloseReason, socketio::Packet};
use tokio::sync::oneshot;

use crate::{
    metrics::RejectReason,
    shard::{
        client_limiter::{Flood, Input},
        gateway::{Gateway, HISTORY_WEIGHT, OPEN_MAX},
        poll_reply::PollReply,
    },
    util::conn_key::ConnKey,
};

/// How soon input that waits for the handler, or for replies to earlier reads, is tried again.
const RETRY: Duration = Duration::from_millis(10);
/// Joins and reads wait above this weight of open requests. The other half is left for the publishes behind them.
const READS_WEIGHT_MAX: usize = OPEN_MAX / 2 - HISTORY_WEIGHT;

impl Gateway {
    /// Processes input now, or queues it.
    pub(in crate::shard::gateway) fn submit(&mut self, key: ConnKey, input: Input, now: Instant) {
        let Some(connection) = self.connections.get(key) else { return };
        let resume_at = match connection.conduct.resume_at().map_or_else(|| self.try_pass(key, &input, now), Err) {
            Ok(()) => return self.dispatch(key, input, now),
            Err(resume_at) => resume_at,
        };
        let Some(connection) = self.connections.get_mut(key) else { return };
        match connection.conduct.enqueue(&self.settings.conduct, input, resume_at) {
            Ok(()) => connection.apply_backpressure(),
            Err(Flood) => self.close(key, CloseReason::RateLimited, now),
        }
    }

    /// Replies to a POST whose packets were submitted, once the connection can accept more.
    pub(in crate::shard::gateway) fn reply_to_post(
        &mut self,
        key: ConnKey,
        post: oneshot::Sender<PollReply>,
        now: Instant,
    ) {
        if self.connections.get_mut(key).is_some_and(|connection| connection.conduct.reply_to_post(post).is_err()) {
            self.close(key, CloseReason::RateLimited, now);
        }
    }

    /// Processes the queued input that may pass by now. Called when the connection's timer fires.
    pub(in crate::shard::gateway) fn resume_input(&mut self, key: ConnKey, now: Instant) {
        let Some(connection) = self.connections.get(key).filter(|it| it.conduct.has_backlog()) else { return };
        let lingers = connection.conduct.lingers();
        if connection.conduct.is_full() {
            self.note_upload(key, now);
        }
        while let Some(input) = self.connections.get_mut(key).and_then(|connection| connection.conduct.dequeue()) {
            let Err(resume_at) = self.try_pass(key, &input, now) else {
                self.dispatch(key, input, now);
                continue;
            };
            let Some(connection) = self.connections.get_mut(key) else { return };
            connection.conduct.postpone(input, resume_at);
            if lingers.is_none_or(|(_, until)| now < until) {
                return connection.apply_backpressure();
            }
            break;
        }
        self.end_backlog(key);
        if let Some((reason, _)) = lingers {
            self.forget(key, reason, now);
        }
    }

    /// Ends a connection's backlog, and counts what is left of it as refused.
    pub(in crate::shard::gateway) fn end_backlog(&mut self, key: ConnKey) {
        let Some(connection) = self.connections.get_mut(key) else { return };
        let left = connection.conduct.clear_backlog();
        connection.apply_backpressure();
        self.tally.rejected.extend(std::iter::repeat_n(RejectReason::RateLimited, left));
    }

    /// Charges input to the connection's rates if it may be processed now. Otherwise returns when to try again.
    fn try_pass(&mut self, key: ConnKey, input: &Input, now: Instant) -> Result<(), Instant> {
        let limits = &self.settings.conduct;
        let many_reads = self.open.get(&key).is_some_and(|weight| *weight > READS_WEIGHT_MAX);
        if !many_reads && !limits.has_rates() {
            return Ok(());
        }
        let Some(connection) = self.connections.get_mut(key) else { return Ok(()) };
        let mut is_join = false;
        if let Input::Packet(Packet::Event { nsp, args, .. }) = input {
            let name = args.event_name().unwrap_or_default();
            let builtin = name.strip_prefix(self.context.names.builtin_prefix());
            is_join = builtin == Some("join");
            let handler_is_behind =
                limits.paces_messages() && connection.socket(nsp).is_some_and(|socket| self.laters.is_full(&socket.id));
            if handler_is_behind || (many_reads && matches!(builtin, Some("join" | "history" | "presence"))) {
                return Err(now + RETRY);
            }
        }
        connection.conduct.charge(limits, input, is_join, now)
    }

    fn dispatch(&mut self, key: ConnKey, input: Input, now: Instant) {
        match input {
            Input::Packet(packet) => self.handle_packet(key, packet, now),
            Input::Raw(message) => self.exchange(key, message, now),
        }
    }
}

//! Input from the transports. Opens Engine.IO sessions, feeds them requests, WebSocket messages and time, paces their
//! messages, and removes them when they end.
//!
//! Invariants:
//! - After every input, the session's outputs are performed until there are none.
//! - Input from a WebSocket counts only while that WebSocket belongs to the connection.

mod deadlines;
mod ending;
mod messages;
mod remote;

use std::{rc::Rc, time::Instant};

use bytes::Bytes;
use protocol::{
    engine::{
        Message,
        session::{CloseReason, Output, Refusal, Session, Transport},
    },
    sid::Sid,
    socketio::Packet,
};
use tokio::sync::oneshot;

use super::{Gateway, outgoing::Task};
use crate::{
    formats::conn_key::ConnKey,
    metrics::{DropReason, RejectReason, UpgradeResult},
    shard::{
        connection::{
            input_limits, lifecycle,
            ws_writer::{CloseSignal, Wire, WireHandle},
        },
        message::reply,
        transport::{deflate::Window, poll_reply::PollReply, tcp::Tcp},
        workers::moves::mover,
    },
    state::admission::NewSession,
    trace::{Actor, Cause},
    worker::ConnId,
};

impl Gateway {
    /// Opens a session for a polling handshake, and returns its id; `to` receives the open packet.
    pub(crate) fn open_polling(
        &mut self,
        new_session: NewSession,
        to: oneshot::Sender<PollReply>,
        now: Instant,
    ) -> Sid {
        let worker = new_session.worker;
        let (opened, implied) = lifecycle::open(&self.env, Transport::Polling, new_session, None, now);
        let (sid, key) = (opened.sid, self.clients.insert(opened));
        // Handle an Engine.IO 3 client's implied CONNECT first, so that the handshake response includes the reply.
        self.begin_connection(key, worker, implied, now);
        self.handle_get(&sid, to, now);
        self.clients.arm_timer(&self.env, key);
        sid
    }

    /// Opens a session on a new WebSocket, which compresses if it has a `window`.
    pub(crate) fn open_websocket(
        &mut self,
        new_session: NewSession,
        tcp: Tcp,
        window: Option<Window>,
        is_bare: bool,
        rest: Bytes,
        now: Instant,
    ) {
        let mut wire = Wire::new(tcp, window, self.rooms.deflater());
        wire.become_transport();
        let handle = wire.handle().clone();
        let worker = new_session.worker;
        let (mut opened, implied) = lifecycle::open(&self.env, Transport::WebSocket, new_session, Some(wire), now);
        opened.note_websocket(is_bare, &self.env.settings.config);
        let key = self.clients.insert(opened);
        self.outgoing.spawn(Task::ReadWebSocket { key, handle, rest });
        self.drive(key, now);
        self.begin_connection(key, worker, implied, now);
    }

    /// Assigns a new connection to its worker, and handles the CONNECT that a Socket.IO 2 handshake implies.
    fn begin_connection(&mut self, key: ConnKey, worker: Option<ConnId>, implied: Option<Packet>, now: Instant) {
        if worker.is_some_and(|conn| !mover::attach(self, conn, key, now)) {
            return self.close(key, CloseReason::Rebalanced, now);
        }
        if self.env.settings.config.has_application()
            && self.workers.connections.has_tolerant_worker(key)
            && let Some(connection) = self.clients.get_mut(key)
        {
            connection.session.tolerate_violations();
        }
        if let Some(connect) = implied {
            self.handle_packet(key, connect, now);
        }
    }

    /// Takes a WebSocket that was opened with the id of a polling session, as the candidate for its upgrade.
    pub(crate) fn adopt_websocket(
        &mut self,
        sid: &Sid,
        tcp: Tcp,
        window: Option<Window>,
        is_bare: bool,
        rest: Bytes,
        now: Instant,
    ) {
        let wire = Wire::new(tcp, window, self.rooms.deflater());
        if let Some(key) = self.clients.find_session(sid)
            && let Some(connection) = self.clients.get_mut(key)
            && connection.session.handle_websocket_opened(now).is_ok()
        {
            self.outgoing.spawn(Task::ReadWebSocket { key, handle: wire.handle().clone(), rest });
            let upgrade_by = now + self.env.settings.session.upgrade_timeout;
            connection.polling.get_or_insert_default().upgrade_by = Some(upgrade_by);
            connection.wire = Some(wire);
            connection.note_websocket(is_bare, &self.env.settings.config);
            self.clients.review_probe(key);
            return self.drive(key, now);
        }
        self.env.context.metrics.upgrades.of(UpgradeResult::Refused).inc();
        wire.close(CloseSignal::Frame(None), None, &mut self.rooms, &mut self.tally);
    }

    /// Handles a poll. The response is sent when the session has output.
    pub(super) fn handle_get(&mut self, sid: &Sid, to: oneshot::Sender<PollReply>, now: Instant) {
        let Some(key) = self.clients.find_session(sid) else { return reply(to, Refusal::UNKNOWN_SID.into()) };
        if self.clients.get_mut(key).is_some_and(|connection| connection.session.release_overlapped_poll()) {
            self.drive(key, now);
        }
        let Some(connection) = self.clients.get_mut(key) else { return reply(to, Refusal::UNKNOWN_SID.into()) };
        match connection.session.handle_get(now) {
            Ok(()) => connection.polling.get_or_insert_default().begin_poll(to),
            Err(refusal) => reply(to, refusal.into()),
        }
        self.drive(key, now);
    }

    /// Handles the body of a POST. The response is delayed while the connection cannot accept more input.
    pub(super) fn handle_post(&mut self, sid: &Sid, body: Bytes, to: oneshot::Sender<PollReply>, now: Instant) {
        self.tally.bytes_received += body.len() as u64;
        let mut has_pong = false;
        let handled = self.with_session(sid, now, |session| {
            let (was_pinged, handled) = (session.pinged_at().is_some(), session.handle_post(body, now));
            has_pong = was_pinged && session.pinged_at().is_none();
            handled
        });
        if has_pong && let Some(key) = self.clients.find_session(sid) {
            self.workers.connections.notify_pong(key);
        }
        if handled == Some(Err(Refusal::BAD_REQUEST)) {
            self.tally.rejected.push(RejectReason::Packets);
        }
        match (handled.unwrap_or(Err(Refusal::UNKNOWN_SID)), self.clients.find_session(sid)) {
            (Ok(()), Some(key)) => {
                if self.clients.get_mut(key).is_some_and(|connection| connection.limiter.reply_to_post(to).is_err()) {
                    self.close(key, CloseReason::RateLimited, now);
                }
            }
            (Ok(()), None) => reply(to, PollReply::ok()),
            (Err(refusal), _) => reply(to, refusal.into()),
        }
    }

    /// Feeds one input to a session and performs its outputs. Returns `None` if there is no such session.
    pub(crate) fn with_session<T>(
        &mut self,
        sid: &Sid,
        now: Instant,
        input: impl FnOnce(&mut Session) -> T,
    ) -> Option<T> {
        let key = self.clients.find_session(sid)?;
        let result = input(&mut self.clients.get_mut(key)?.session);
        self.drive(key, now);
        Some(result)
    }

    pub(crate) fn handle_websocket_message(
        &mut self,
        key: ConnKey,
        handle: &Rc<WireHandle>,
        message: Message,
        now: Instant,
    ) {
        let bytes = message.len() as u64;
        let Some(connection) = self.clients.get_by_websocket(key, handle) else { return };
        let pinged_at = connection.session.pinged_at();
        connection.session.handle_websocket_packet(message, now);
        if let (Some(at), None) = (pinged_at, connection.session.pinged_at()) {
            self.env.context.metrics.ping_seconds.observe(now.saturating_duration_since(at));
            self.workers.connections.notify_pong(key);
        }
        self.tally.bytes_received += bytes;
        self.drive(key, now);
    }

    /// Extends a connection's deadlines because more of a long WebSocket message has arrived. Does nothing while the
    /// session still polls.
    pub(crate) fn handle_websocket_progress(&mut self, key: ConnKey, now: Instant) {
        if let Some(connection) = self.clients.get_mut(key).filter(|connection| !connection.polls()) {
            input_limits::extend_deadlines(connection, &self.env, now);
        }
    }

    /// Closes the connection of a client that has read nothing for too long.
    pub(crate) fn handle_stalled(&mut self, key: ConnKey, handle: &Rc<WireHandle>, now: Instant) {
        if self.clients.get_by_websocket(key, handle).is_some() {
            self.close(key, CloseReason::SlowConsumer, now);
        }
    }

    /// Handles the end of a WebSocket. `code` is the close code for a client that violated the protocol.
    pub(crate) fn handle_websocket_closed(
        &mut self,
        key: ConnKey,
        handle: &Rc<WireHandle>,
        clean: bool,
        code: Option<u16>,
        now: Instant,
    ) {
        let Some(connection) = self.clients.get_by_websocket(key, handle) else { return };
        let signal = connection.close_signal(code);
        if let (Some(_), Some(wire)) = (code, &mut connection.wire) {
            wire.put_close(signal, None);
        }
        if lifecycle::lose_websocket(connection, clean, &self.env, &mut self.rooms, &mut self.tally, now) {
            if let Some(code) = code.filter(|_| !connection.polls()) {
                let text = format!("the client broke the WebSocket protocol (close code {code})");
                self.clients.explain(key, Cause::new(Actor::Node, "websocket_protocol", text));
            }
            self.drive(key, now);
        }
    }

    /// Performs a session's outputs until there are none. The session's own WebSocket packets are written at once, not
    /// at the end of the turn: the reply to a probe must not be overtaken by the response to a later poll.
    pub(super) fn drive(&mut self, key: ConnKey, now: Instant) {
        let (mut wrote, mut upgraded) = (false, false);
        while let Some(connection) = self.clients.get_mut(key) {
            let Some(output) = connection.session.poll_output() else {
                if connection.session.buffered_bytes() > 0 {
                    self.session_moves.note_output(connection.sid, now);
                }
                break;
            };
            match output {
                Output::Message(message) => self.handle_message(key, message, now),
                Output::PollAnswer(body) => {
                    let revision = connection.sid.revision();
                    let is_sent = lifecycle::complete_poll(connection, body.clone(), &self.env, &mut self.tally, now);
                    self.clients.traced().probe(key).inspect(|probe| probe.show_poll(&body, revision, is_sent));
                }
                Output::WebSocket(packet) => {
                    if let Some(wire) = &mut connection.wire {
                        wire.put_messages(|out| connection.sid.revision().put_packet(out, &packet));
                        wrote = true;
                    }
                }
                Output::Upgraded => {
                    lifecycle::upgrade(connection, &self.env);
                    self.workers.connections.notify_upgraded(key);
                    upgraded = true;
                }
                Output::CloseWebSocket(code) => {
                    lifecycle::close_websocket(connection, code, &self.env, &mut self.rooms, &mut self.tally, now);
                    wrote = true;
                }
                Output::Closed(reason) => {
                    // Input that arrived before the client left is still processed.
                    let lingers = lifecycle::keeps_input(reason) && connection.limiter.linger(reason, now);
                    let unfetched = connection.session.take_unfetched();
                    self.clients.traced().probe(key).inspect(|probe| probe.show_unfetched(unfetched));
                    if !lingers {
                        return self.end_input(key, reason, now);
                    }
                }
            }
        }
        // Only now, because the packets that the session had buffered precede those that its rooms still hold.
        if upgraded {
            self.fanout().start_compressing(key);
        }
        if wrote {
            self.clients.flush(&self.env, key, &mut self.tally);
        }
        self.clients.arm_timer(&self.env, key);
    }

    /// Writes the queued output of all dirty connections, then closes the broken ones.
    pub(super) fn flush_connections(&mut self, now: Instant) {
        for key in self.clients.take_dirty() {
            let Some(connection) = self.clients.begin_flush(key) else { continue };
            if connection.polls() {
                self.drive(key, now);
            }
            self.clients.flush(&self.env, key, &mut self.tally);
        }
        while let Some((key, reason)) = self.clients.pop_broken() {
            let Some(connection) = self.clients.get_mut(key) else { continue };
            if reason != CloseReason::TransportError {
                self.tally.dropped.push(DropReason::SlowConsumer);
                self.close(key, reason, now);
            } else if lifecycle::lose_websocket(connection, false, &self.env, &mut self.rooms, &mut self.tally, now) {
                self.drive(key, now);
            }
        }
    }
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod turns;

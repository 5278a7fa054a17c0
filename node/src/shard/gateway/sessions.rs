//! Engine.IO sessions: opened, driven by requests, WebSockets and time, and taken apart when they end.
//!
//! Invariants: after every input the session's outputs are performed until there are none; a connection is removed in one
//! place (`forget`), which leaves its rooms, ends its WebSocket, frees its place and answers its poll. What the client's
//! WebSocket says counts only while it is the connection's: of one that was told to close, nothing does.

mod labels;

use std::{cmp::Reverse, rc::Rc, time::Instant};

use bytes::Bytes;
use bytestring::ByteString;
use protocol::{
    engine::{
        Message, Revision, frame,
        session::{CloseReason, Output, Refusal, Session, Transport},
    },
    sid::Sid,
    socketio::{Decoder, Packet},
};
use smallvec::SmallVec;
use tokio::sync::oneshot;

use super::{Gateway, Task, reply};
use crate::{
    metrics::{self, RejectReason},
    shard::{
        client_limiter::Conduct,
        connection::Connection,
        context::low_generation,
        handler::{Departure, Layer},
        poll_reply::PollReply,
        tcp::Tcp,
        ws_writer::{Line, Wire},
    },
    state::admission::Newcomer,
    util::conn_key::ConnKey,
};

impl Gateway {
    /// Opens a session for a polling handshake; `reply` gets the open packet.
    pub(crate) fn open_polling(&mut self, newcomer: Newcomer, to: oneshot::Sender<PollReply>, now: Instant) {
        let (key, sid, said) = self.open(Transport::Polling, newcomer, None, now);
        // Before the first answer, so that it holds the welcome too.
        self.hear(key, said, now);
        self.handle_get(&sid, to, now);
        self.arm(key);
    }

    /// Opens a session on a fresh WebSocket.
    pub(crate) fn open_websocket(&mut self, newcomer: Newcomer, tcp: Tcp, rest: Bytes, now: Instant) {
        let mut wire = Wire::new(tcp);
        wire.become_transport();
        let line = wire.line().clone();
        let (key, _, said) = self.open(Transport::WebSocket, newcomer, Some(wire), now);
        self.tasks.push(Task::ReadWebSocket { key, line, rest });
        self.drive(key, now);
        self.hear(key, said, now);
    }

    /// The packet that an old client means by connecting, if this is one.
    fn hear(&mut self, key: ConnKey, said: Option<Packet>, now: Instant) {
        if let Some(packet) = said {
            self.handle_packet(key, packet, now);
        }
    }

    /// Makes a session, and the packet that its client means by connecting, if it means any.
    fn open(
        &mut self,
        transport: Transport,
        newcomer: Newcomer,
        wire: Option<Wire>,
        now: Instant,
    ) -> (ConnKey, Sid, Option<Packet>) {
        let context = &self.context;
        let generation = low_generation(context.generation);
        let revision = if newcomer.old.is_some() { Revision::V3 } else { Revision::V4 };
        let (node, random) = (context.node.0, newcomer.random);
        let sid = Sid::mint(node, generation, self.shard, revision, random, &context.sid_keys.signing());
        let (decoder, said) = match (context.layer, newcomer.old) {
            (Layer::SocketIo, Some(query)) => {
                let (decoder, said) = Decoder::for_old(&query, self.settings.decoder);
                (decoder, Some(said))
            }
            (Layer::SocketIo | Layer::EngineIo, _) => (Decoder::new(self.settings.decoder), None),
        };
        let mut session = Session::new(self.settings.session.clone(), transport, &sid, now);
        if newcomer.long_responses {
            session.allow_long_responses();
        }
        let key = self.connections.insert(Connection {
            place: newcomer.place,
            address: newcomer.address,
            headers: newcomer.headers,
            sid,
            session,
            decoder,
            sockets: SmallVec::new(),
            wire,
            poll: None,
            connecting_since: match context.layer {
                Layer::SocketIo => Some(now),
                Layer::EngineIo => None,
            },
            known_until: None,
            told_expired: false,
            upgrade_by: None,
            conduct: Conduct::default(),
            opened: self.second(now),
            heard: self.second(now),
            timer_at: None,
            dirty: false,
            told: false,
        });
        self.sids.insert(sid, key);
        context.metrics.connections.of(transport.into()).inc();
        context.metrics.connections_opened.of(transport.into()).inc();
        if revision == Revision::V3 {
            context.metrics.old_connections.inc();
        }
        (key, sid, said)
    }

    /// A poll; answered when there is something to say.
    pub(super) fn handle_get(&mut self, sid: &Sid, to: oneshot::Sender<PollReply>, now: Instant) {
        let Some(key) = self.sids.get(sid).copied() else { return reply(to, Refusal::UNKNOWN_SID.into()) };
        let Some(connection) = self.connections.get_mut(key) else { return };
        match connection.session.handle_get(now) {
            Ok(()) => connection.poll = Some(to),
            Err(refusal) => reply(to, refusal.into()),
        }
        self.drive(key, now);
    }

    /// Feeds one input to a session and performs what comes of it.
    pub(super) fn with_session<T>(
        &mut self,
        sid: &Sid,
        now: Instant,
        input: impl FnOnce(&mut Session) -> T,
    ) -> Option<T> {
        let key = self.sids.get(sid).copied()?;
        let result = input(&mut self.connections.get_mut(key)?.session);
        self.drive(key, now);
        Some(result)
    }

    /// A WebSocket that came with the id of a session of this shard: a candidate for its upgrade.
    pub(crate) fn adopt_websocket(&mut self, sid: &Sid, tcp: Tcp, rest: Bytes, now: Instant) {
        let wire = Wire::new(tcp);
        let key = self.sids.get(sid).copied();
        let taken = key.and_then(|key| {
            let connection = self.connections.get_mut(key)?;
            connection.session.handle_websocket_opened(now).ok()?;
            Some((key, connection))
        });
        let Some((key, connection)) = taken else {
            self.context.metrics.upgrades.of(metrics::UpgradeResult::Refused).inc();
            return wire.close(None, None, &mut self.rooms, &mut self.tally);
        };
        self.tasks.push(Task::ReadWebSocket { key, line: wire.line().clone(), rest });
        connection.upgrade_by = Some(now + self.settings.session.upgrade_timeout);
        connection.wire = Some(wire);
        self.drive(key, now);
    }

    /// One message of a WebSocket.
    pub(crate) fn handle_websocket_message(&mut self, key: ConnKey, line: &Rc<Line>, message: Message, now: Instant) {
        let bytes = message.len() as u64;
        let Some(connection) = self.connection_of(key, line) else { return };
        let pinged_at = connection.session.pinged_at();
        connection.session.handle_websocket_packet(message, now);
        if let (Some(at), None) = (pinged_at, connection.session.pinged_at()) {
            self.context.metrics.ping_seconds.observe(now.saturating_duration_since(at));
        }
        self.tally.bytes_received += bytes;
        self.drive(key, now);
    }

    /// A WebSocket ended; `code` is what a client that broke the rules is told.
    pub(crate) fn handle_websocket_closed(
        &mut self,
        key: ConnKey,
        line: &Rc<Line>,
        clean: bool,
        code: Option<u16>,
        now: Instant,
    ) {
        let Some(connection) = self.connection_of(key, line) else { return };
        if let (Some(code), Some(wire)) = (code, &mut connection.wire) {
            frame::put_close(wire.own(), code, "");
        }
        self.lose_websocket(key, clean, now);
    }

    /// The connection's WebSocket is of no use any more. A session that polls goes on without it.
    pub(super) fn lose_websocket(&mut self, key: ConnKey, clean: bool, now: Instant) {
        let Some(connection) = self.connections.get_mut(key) else { return };
        let Some(wire) = connection.wire.take() else { return };
        wire.end(&mut self.rooms, &mut self.tally);
        if connection.polls() {
            self.context.metrics.upgrades.of(metrics::UpgradeResult::Abandoned).inc();
        }
        connection.session.handle_websocket_closed(clean, now);
        self.drive(key, now);
    }

    /// Bytes the WebSocket layer itself answers with (a pong, the echo of a close).
    pub(crate) fn write_control(&mut self, key: ConnKey, line: &Rc<Line>, bytes: &[u8]) {
        if let Some(wire) = self.connection_of(key, line).and_then(|connection| connection.wire.as_mut()) {
            wire.own().extend_from_slice(bytes);
            self.touch(key);
        }
    }

    /// The connection whose WebSocket this is, if it still is.
    fn connection_of(&mut self, key: ConnKey, line: &Rc<Line>) -> Option<&mut Connection> {
        let connection = self.connections.get_mut(key)?;
        connection.wire.as_ref().is_some_and(|wire| wire.is(line)).then_some(connection)
    }

    /// Performs a session's outputs until there are none. What the session itself says on a WebSocket leaves at once, not
    /// with the turn: the answer to a probe must not be overtaken by that to a poll which came behind it.
    pub(super) fn drive(&mut self, key: ConnKey, now: Instant) {
        let mut spoke = false;
        while let Some(connection) = self.connections.get_mut(key) {
            let Some(output) = connection.session.poll_output() else { break };
            match output {
                Output::Message(message) => self.handle_message(key, message, now),
                Output::PollAnswer(body) => self.answer_poll(key, body, now),
                Output::WebSocket(packet) => {
                    if let Some(wire) = &mut connection.wire {
                        connection.sid.revision().put_packet(wire.own(), &packet);
                        spoke = true;
                    }
                }
                Output::Upgraded => {
                    if let Some(wire) = &mut connection.wire {
                        wire.become_transport();
                    }
                    self.count_upgrade();
                }
                Output::CloseWebSocket(code) => self.close_websocket(key, code, now),
                // Input that arrived before the client left is still processed.
                Output::Closed(reason) if is_clients_doing(reason) && connection.conduct.linger(reason, now) => {}
                Output::Closed(reason) => return self.forget(key, reason, now),
            }
        }
        if spoke {
            self.flush_connection(key);
        }
        self.arm(key);
    }

    /// Answers the open poll. If its client is gone, so are the packets, and with them the session (`protocol.md` 5).
    fn answer_poll(&mut self, key: ConnKey, body: ByteString, now: Instant) {
        let Some(connection) = self.connections.get_mut(key) else { return };
        let Some(poll) = connection.poll.take() else { return };
        let bytes = body.len() as u64;
        match poll.send(PollReply::packets(body)) {
            Ok(()) => self.tally.bytes_sent += bytes,
            Err(lost) if lost.matters() => connection.session.close(CloseReason::TransportError, now),
            Err(_) => {}
        }
    }

    fn count_upgrade(&self) {
        let metrics = &self.context.metrics;
        metrics.connections.of(metrics::Transport::Polling).dec();
        metrics.connections.of(metrics::Transport::WebSocket).inc();
        metrics.upgrades.of(metrics::UpgradeResult::Upgraded).inc();
    }

    /// Closes the session's WebSocket.
    fn close_websocket(&mut self, key: ConnKey, code: Option<u16>, now: Instant) {
        let Some(connection) = self.connections.get_mut(key) else { return };
        let Some(wire) = connection.wire.take() else { return };
        wire.close(code, connection.session.closed_for(), &mut self.rooms, &mut self.tally);
        if connection.polls() {
            let late = connection.upgrade_by.is_some_and(|by| by <= now);
            let result = if late { metrics::UpgradeResult::TimedOut } else { metrics::UpgradeResult::Abandoned };
            self.context.metrics.upgrades.of(result).inc();
        }
    }

    /// Ends a session from this side.
    pub(super) fn close(&mut self, key: ConnKey, reason: CloseReason, now: Instant) {
        let Some(connection) = self.connections.get_mut(key) else { return };
        if let Some((first_reason, _)) = connection.conduct.lingers() {
            return self.forget(key, first_reason, now);
        }
        // A polling session stays until its last poll. A deadline that has passed would fire again and again meanwhile.
        connection.known_until = None;
        connection.conduct.end_assembly();
        connection.session.close(reason, now);
        self.end_backlog(key);
        self.drive(key, now);
    }

    /// Removes a connection whose session has ended.
    pub(super) fn forget(&mut self, key: ConnKey, reason: CloseReason, now: Instant) {
        self.end_backlog(key);
        self.leave_everything(key, Departure::Closed(reason), now);
        let Some(mut connection) = self.connections.remove(key) else { return };
        self.sids.remove(&connection.sid);
        self.laters.leave(key);
        if let Some(wire) = connection.wire.take() {
            wire.end(&mut self.rooms, &mut self.tally);
        }
        let metrics = &self.context.metrics;
        metrics.connections.of(connection.session.transport().into()).dec();
        metrics.connections_closed.of(reason.into()).inc();
        if connection.sid.revision() == Revision::V3 {
            metrics.old_connections.dec();
        }
        if reason == CloseReason::SlowConsumer {
            metrics.slow_consumers_closed.inc();
            self.tally.rejected.push(RejectReason::SlowConsumer);
        }
    }

    /// Notes that something waits for the connection at the end of the turn.
    pub(super) fn touch(&mut self, key: ConnKey) {
        if let Some(connection) = self.connections.get_mut(key)
            && !std::mem::replace(&mut connection.dirty, true)
        {
            self.dirty.push(key);
        }
    }

    /// Sets the connection's timer if it has to fire earlier than the one that is set.
    pub(super) fn arm(&mut self, key: ConnKey) {
        let patience = self.settings.config.socketio.connect_timeout;
        let Some(connection) = self.connections.get_mut(key) else { return };
        let connect_by = connection.connecting_since.map(|since| since + patience);
        let (assembly, resume) = (connection.conduct.assemble_by(), connection.conduct.resume_at());
        let due = [connection.session.poll_timeout(), connect_by, connection.known_until, assembly, resume];
        let Some(due) = due.into_iter().flatten().min() else { return };
        if connection.timer_at.is_none_or(|at| due < at) {
            connection.timer_at = Some(due);
            self.timers.push(Reverse((due, key)));
        }
    }

    /// Lets every connection whose timer is due do what is due.
    pub(super) fn handle_timers(&mut self, now: Instant) {
        let patience = self.settings.config.socketio.connect_timeout;
        while let Some(Reverse((at, key))) = self.timers.peek().copied() {
            if at > now {
                break;
            }
            self.timers.pop();
            let Some(connection) = self.connections.get_mut(key) else { continue };
            if connection.timer_at != Some(at) {
                continue;
            }
            connection.timer_at = None;
            connection.conduct.forget(now);
            if connection.connecting_since.is_some_and(|since| since + patience <= now) {
                connection.connecting_since = None;
                self.tally.rejected.push(RejectReason::ConnectTimeout);
                self.close(key, CloseReason::ConnectTimeout, now);
            } else if !self.expire(key, now) {
                self.resume_input(key, now);
                if !self.give_up_assembly(key, now)
                    && let Some(connection) = self.connections.get_mut(key)
                {
                    connection.session.handle_timeout(now);
                    self.drive(key, now);
                }
            }
        }
    }
}

/// Whether the client or its network ended the session, rather than this node.
fn is_clients_doing(reason: CloseReason) -> bool {
    matches!(
        reason,
        CloseReason::ClientClose | CloseReason::TransportClose | CloseReason::TransportError | CloseReason::PingTimeout
    )
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod turns;

//! Socket.IO packets from clients, and the life of a socket from its CONNECT to its removal.
//!
//! Invariants: a protocol violation closes the whole connection, but a refused CONNECT does not; the events of one
//! connection are handled in arrival order.

use std::time::Instant;

use bytestring::ByteString;
use mesh::{room::RoomKey, wire::message::Refusal};
use protocol::{
    engine::session::CloseReason,
    socketio::{Args, Packet, Parser},
};

use super::{
    Gateway,
    awaited::{Awaited, Resume},
    expiry,
    outgoing::Task,
};
use crate::{
    config::Recovery,
    formats::conn_key::ConnKey,
    logging::log_limit::{excerpt, warn_limited},
    metrics::{Direction, PacketType, RejectReason},
    shard::{
        audience::EVERYONE,
        connection::socket_id::{detach, new_socket_id},
        disconnect::DisconnectScope,
        handler::{Ack, Admission, AskError, Code, DisconnectReason, Event, Handshake, Identity, Refused, Socket},
        recovery::{PendingConnect, RecoveryIntent},
        room::JoinParams,
        socket_ref::SocketRef,
        trace::Tracer,
        workers::{
            sockets::{pages, tracker::Tracker},
            uplink::Uplink,
        },
    },
    state::admission::BARRED,
};

impl Gateway {
    pub(super) fn handle_packet(&mut self, key: ConnKey, packet: Packet, now: Instant) {
        self.tally.by_name.note_packet(Direction::In, key, &packet, || now);
        let packet = if self.workers.is_enabled() { Uplink::new(self, key, now).handle(packet) } else { Some(packet) };
        let Some(packet) = packet else { return };
        let counter = &self.env.context.metrics.packets_received;
        match packet {
            Packet::Connect { nsp, auth } => {
                counter.of(PacketType::Connect).inc();
                self.connect(key, detach(&nsp), auth.as_deref(), now);
            }
            Packet::Disconnect { nsp } => {
                counter.of(PacketType::Disconnect).inc();
                let Some(socket_ref) = self.clients.socket_in(key, &nsp) else { return self.refuse_packet(key, now) };
                self.remove_socket(&socket_ref, DisconnectReason::Left, now);
            }
            Packet::Event { nsp, id, args } => self.handle_event(key, &nsp, id, &args, now),
            Packet::Ack { nsp, id, args } => {
                counter.of(PacketType::Ack).inc();
                if self.clients.get(key).is_none_or(|connection| connection.socket(&nsp).is_none()) {
                    return self.refuse_packet(key, now);
                }
                if let Some(expected) = self.acks.take(key, &nsp, id) {
                    self.complete_ack(expected, Ok(args), now);
                }
            }
            Packet::ConnectError { .. } => self.refuse_packet(key, now),
        }
    }

    /// Closes a connection for a packet that a conforming client never sends.
    fn refuse_packet(&mut self, key: ConnKey, now: Instant) {
        self.env.context.metrics.packets_received.of(PacketType::Invalid).inc();
        self.close(key, CloseReason::ParseError, now);
    }

    /// Passes an event to the handler, or queues it while the handler is busy with an earlier one of the same socket.
    fn handle_event(&mut self, key: ConnKey, namespace: &str, ack: Option<u64>, args: &Args, now: Instant) {
        self.tally.events += 1;
        let socket_ref =
            self.clients.socket_in(key, namespace).filter(|socket_ref| !self.clients.is_connecting(socket_ref));
        let Some(socket_ref) = socket_ref else { return self.refuse_packet(key, now) };
        let Ok(name) = args.event_name() else { return self.refuse_packet(key, now) };
        let ack = ack.map(|id| Ack::new(id, socket_ref.socket.clone()));
        if !self.queues.is_blocked(&socket_ref.socket) {
            self.call_on_event(socket_ref, &Event::new(name, args), ack, now);
        } else if let Err(ack) = self.queues.push_event(&socket_ref.socket, args, ack) {
            let why =
                Refused::new(Code::RateLimited, "too many events are queued behind an earlier event of this socket");
            self.unicast().refuse(ack, &why);
        }
    }

    /// Checks a CONNECT against the limits, then has the handler authenticate the client.
    fn connect(&mut self, key: ConnKey, namespace: ByteString, auth: Option<&str>, now: Instant) {
        let Some(connection) = self.clients.get(key) else { return };
        if connection.socket(&namespace).is_some() {
            return self.refuse_packet(key, now);
        }
        self.queues.cancel_connect(key, &namespace);
        if connection.sockets.len() + self.queues.connects(key) >= self.env.settings.config.limits.namespaces {
            self.tally.rejected.push(RejectReason::Namespaces);
            let why = Refused::new(Code::LimitReached, "too many namespaces on one connection");
            return self.unicast().refuse_connect(key, namespace, &why);
        }
        if connection.permit.is_barred(now) {
            self.tally.rejected.push(RejectReason::FailedAuth);
            let why = Refused::new(Code::RateLimited, BARRED.trim_end());
            return self.unicast().refuse_connect(key, namespace, &why);
        }
        let Some(exists) = self.query_handler(key, now, |handler| handler.accepts(&namespace)) else { return };
        if !exists {
            warn_limited!(
                namespace = %excerpt(&namespace),
                "refusing a client: no [[namespace]] matches its namespace, or the handler does not accept it"
            );
            return self.unicast().refuse_connect(key, namespace, &Refused::bad_request("Invalid namespace"));
        }
        let Some(connection) = self.clients.get_mut(key) else { return };
        let Some(socket) = new_socket_id(&self.env, &connection.sid, &namespace) else {
            return self.close(key, CloseReason::ServerClose, now);
        };
        // Move the headers out of the connection to lend them to the handler. Nothing else can read them before they
        // are put back or the connection is closed.
        let (headers, address) = (std::mem::take(&mut connection.headers), connection.address);
        let context = self.env.context.clone();
        let client = Handshake {
            namespace: &namespace,
            socket: &socket,
            auth,
            address,
            headers: &headers,
            authenticator: &context.authenticator,
        };
        let admission = self.query_handler(key, now, |handler| handler.admit(&client));
        if let Some(connection) = self.clients.get_mut(key) {
            connection.headers = headers;
        }
        if let Some(admission) = admission {
            self.handle_admission(SocketRef { key, namespace, socket }, auth.map(str::to_owned), admission, now);
        }
    }

    /// Acts on the handler's decision about a CONNECT, and creates the socket if the client is admitted.
    pub(super) fn handle_admission(
        &mut self,
        socket_ref: SocketRef,
        auth: Option<String>,
        admission: Admission,
        now: Instant,
    ) {
        let (identity, greeting) = match admission {
            Admission::Admit(identity) => (identity, None),
            Admission::Welcome(identity, greeting) => (identity, Some(greeting)),
            Admission::Refuse(why) => {
                self.tally.rejected.push(why.code.reason());
                self.unicast().refuse_connect(socket_ref.key, socket_ref.namespace, &why);
                if let Some(connection) = self.clients.get(socket_ref.key).filter(|_| !why.blameless) {
                    connection.permit.record_auth_failure(auth.as_deref(), now);
                }
                return;
            }
            Admission::Later(deferred) => {
                self.queues.begin_connect(&socket_ref);
                let resume = |finish| Resume::Connect { socket_ref, auth, finish };
                return self.outgoing.spawn(Task::Await(Awaited::new(deferred, resume)));
            }
        };
        let policy = &self.env.settings.policy;
        // Socket.IO 2 clients do not support connection state recovery.
        let old = self.clients.get(socket_ref.key).is_some_and(|connection| connection.parser() == Parser::Old);
        let intent = RecoveryIntent::of(
            if old { Recovery::Off } else { policy.recovery(&socket_ref.namespace) },
            auth.as_deref(),
        );
        let connect = PendingConnect { identity, auth, on_connect: greeting };
        if !policy.enter_namespace(&socket_ref.namespace) {
            self.tally.rejected.push(RejectReason::Namespaces);
            let why = Refused::new(Code::LimitReached, "too many namespaces of this pattern are in use (max_names)");
            return self.unicast().refuse_connect(socket_ref.key, socket_ref.namespace, &why);
        }
        if !self.clients.insert_socket(&socket_ref) {
            return policy.leave_namespace(&socket_ref.namespace);
        }
        self.tally.sockets += 1;
        match intent {
            Some(RecoveryIntent::Begin) => self.begin_session(&socket_ref, connect, now),
            Some(RecoveryIntent::Recover { pid, token }) => self.begin_recovery(socket_ref, connect, pid, token),
            None => self.accept_socket(&socket_ref, None, connect, now),
        }
    }

    /// Replies to the client's CONNECT and activates the socket. `pid` is the private id of a recoverable session.
    pub(super) fn accept_socket(
        &mut self,
        socket_ref: &SocketRef,
        pid: Option<&str>,
        connect: PendingConnect,
        now: Instant,
    ) {
        self.unicast().accept_connect(socket_ref, pid);
        self.activate_socket(socket_ref, connect, now);
    }

    /// Joins the implicit rooms of a connected socket, and notifies the webhooks and the handler.
    pub(super) fn activate_socket(&mut self, socket_ref: &SocketRef, connect: PendingConnect, now: Instant) {
        let PendingConnect { identity, auth, on_connect: greeting } = connect;
        // The token may have been revoked since the client was admitted.
        if self.env.context.authenticator.revoked().check(&identity).is_err() {
            return self.close(socket_ref.key, CloseReason::Unauthorized, now);
        }
        self.join(socket_ref, &RoomKey::new(&socket_ref.namespace, EVERYONE), JoinParams::PLAIN, now);
        // A recovered socket keeps its id, which may name another shard. Messages to it then arrive through a room
        // named after the id.
        if !self.env.issued(&socket_ref.socket) {
            self.join(socket_ref, &RoomKey::new(&socket_ref.namespace, &socket_ref.socket), JoinParams::PLAIN, now);
        }
        self.set_identity(socket_ref, identity, now);
        self.tracer().connected(socket_ref, None);
        self.webhooks.connected(&self.clients, socket_ref);
        self.call_handler(socket_ref.clone(), now, |handler, socket| {
            if let Some(greeting) = greeting {
                greeting(socket);
            }
            handler.on_connect(socket, auth.as_deref());
        });
    }

    /// Sets a socket's identity, and moves the socket from its previous user's room to the new user's.
    pub(super) fn set_identity(&mut self, socket_ref: &SocketRef, identity: Identity, now: Instant) {
        if self.clients.socket(socket_ref).is_none() {
            return;
        }
        let (room, new) = (identity.room(), Some(identity).filter(|identity| !identity.is_anonymous()));
        let before = self.users(now).replace_identity(socket_ref, new).as_deref().and_then(Identity::room);
        expiry::schedule(&mut self.clients, &self.env, socket_ref.key, now);
        if before == room {
            return;
        }
        if let Some(room) = before {
            self.leave(socket_ref, &room, now);
        }
        self.join_user_room(socket_ref, now);
        self.clients.review_probe(socket_ref.key);
    }

    /// Disconnects a socket from the server's side, after delivering the queued frames of its rooms.
    pub(super) fn disconnect(&mut self, socket_ref: &SocketRef, leaving: DisconnectScope, now: Instant) {
        self.fanout().deliver_socket(socket_ref, leaving);
        match leaving {
            DisconnectScope::Client => {
                for socket in self.clients.sockets_of(socket_ref.key) {
                    self.disconnect(&socket, DisconnectScope::Namespace, now);
                }
                self.close(socket_ref.key, CloseReason::ServerClose, now);
            }
            DisconnectScope::Connection => {
                self.close(socket_ref.key, CloseReason::ServerClose, now);
                // A polling client would otherwise keep its rooms and its id until it has fetched the close packet.
                self.remove_sockets(socket_ref.key, DisconnectReason::Closed(CloseReason::ServerClose), now);
            }
            DisconnectScope::Namespace if self.clients.socket(socket_ref).is_some() => {
                self.unicast().send(socket_ref, &Packet::Disconnect { nsp: socket_ref.namespace.clone() });
                self.remove_socket(socket_ref, DisconnectReason::Dismissed, now);
                self.workers.connections.notify_disconnected(socket_ref);
            }
            DisconnectScope::Namespace => {}
        }
    }

    pub(super) fn remove_sockets(&mut self, key: ConnKey, why: DisconnectReason, now: Instant) {
        while let Some(socket) = self.clients.get(key).and_then(|connection| connection.sockets.first()) {
            let socket_ref = SocketRef { key, namespace: socket.namespace.clone(), socket: socket.id.clone() };
            self.remove_socket(&socket_ref, why, now);
        }
    }

    /// Notifies the webhooks and the handler, then removes a socket with its memberships, joins and expected acks.
    pub(super) fn remove_socket(&mut self, socket_ref: &SocketRef, why: DisconnectReason, now: Instant) {
        if !self.clients.is_connecting(socket_ref) {
            self.webhooks.disconnected(&self.clients, socket_ref, why);
        }
        // The handler has not seen a worker's socket.
        if !self.clients.is_connecting(socket_ref) && !self.workers.is_enabled() {
            let context = self.env.context.clone();
            // A panic in the handler is only counted here, because the socket is already being removed.
            self.catch_panic(|gateway| {
                context.handler.on_disconnect(&mut Socket::disconnecting(gateway, socket_ref.clone(), now), why);
            });
        }
        let worker = self.workers.link_of(socket_ref.key);
        Tracer::new(&self.env, &mut self.clients).socket_ended(socket_ref, why, worker, now);
        Tracker::new(self, now).note_end(socket_ref);
        pages::note_end(self, socket_ref, now);
        let Some(socket) = self.clients.remove_socket(socket_ref) else { return };
        self.workers.connections.forget_socket(socket_ref);
        self.queues.remove_socket(&socket.id);
        self.users(now).release(socket.identity.as_deref());
        self.tally.sockets -= 1;
        self.env.settings.policy.leave_namespace(&socket_ref.namespace);
        for (_, token) in &socket.joining {
            self.cancel_join(*token);
        }
        if self.records().end(socket_ref, &socket, why, now) {
            self.release_waiting(socket_ref, Err(Refusal::Timeout), now);
        }
        for room in socket.rooms {
            self.remove_member(socket_ref, room, now);
        }
        while let Some(expected) = self.acks.take_any_of(socket_ref) {
            self.complete_ack(expected, Err(AskError::Gone), now);
        }
    }
}

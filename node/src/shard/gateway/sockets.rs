//! Socket.IO above a session: namespaces joined and left, events given to whoever handles them.
//!
//! Invariants (`protocol.md` 7): whatever breaks the protocol closes the whole connection; a namespace that is refused
//! does not; events of one connection are handled in arrival order.

use std::time::Instant;

use bytestring::ByteString;
use mesh::room::RoomKey;
use protocol::{
    engine::{Message, Revision, session::CloseReason},
    socket_id,
    socketio::{Args, Packet, Parser, ROOT_NAMESPACE},
};
use serde_json::value::RawValue;
use smallvec::SmallVec;

use super::{Asker, EVERYONE, Entry, Gateway, Pending, Question, limits::broken_limit};
use crate::{
    config::Recovery,
    metrics::{PacketType, RejectReason, Webhook},
    shard::{
        client_limiter::Input,
        connection::Socket,
        handler::{Ack, Admission, Code, Departure, Event, Identity, Layer, Refused},
        message::Message as ToShard,
        recovery::{Entrance, Session, Wish},
        room::RoomId,
    },
    state::admission::BARRED,
    util::{clock, conn_key::ConnKey},
};

impl Gateway {
    /// One Engine.IO message of a connection.
    pub(super) fn handle_message(&mut self, key: ConnKey, message: Message, now: Instant) {
        if !self.heed(key, message.len(), now) {
            return;
        }
        if self.context.layer == Layer::EngineIo {
            return self.submit(key, Input::Raw(message), now);
        }
        let Some(connection) = self.connections.get_mut(key) else { return };
        let decoded = connection.decoder.decode(message);
        match decoded {
            Ok(Some(packet)) => {
                self.note_assembly(key, now);
                self.submit(key, Input::Packet(packet), now);
            }
            Ok(None) => self.note_assembly(key, now),
            Err(error) => {
                tracing::debug!(%error, "closing a connection that does not speak Socket.IO");
                self.tally.rejected.extend(broken_limit(error));
                self.refuse_packet(key, now);
            }
        }
    }

    pub(super) fn handle_packet(&mut self, key: ConnKey, packet: Packet, now: Instant) {
        let counter = &self.context.metrics.packets_received;
        match packet {
            Packet::Connect { nsp, auth } => {
                counter.of(PacketType::Connect).inc();
                self.connect(key, kept(&nsp), auth.as_deref(), now);
            }
            Packet::Disconnect { nsp } => {
                counter.of(PacketType::Disconnect).inc();
                self.disconnect(key, &nsp, now);
            }
            Packet::Event { nsp, id, args } => self.handle_event(key, &nsp, id, &args, now),
            Packet::Ack { nsp, id, args } => {
                counter.of(PacketType::Ack).inc();
                if self.connections.get(key).is_none_or(|connection| connection.socket(&nsp).is_none()) {
                    return self.refuse_packet(key, now);
                }
                self.handle_ack(key, &nsp, id, args, now);
            }
            Packet::ConnectError { .. } => self.refuse_packet(key, now),
        }
    }

    /// Something no well-behaved client sends.
    fn refuse_packet(&mut self, key: ConnKey, now: Instant) {
        self.context.metrics.packets_received.of(PacketType::Invalid).inc();
        self.close(key, CloseReason::ParseError, now);
    }

    fn connect(&mut self, key: ConnKey, namespace: ByteString, auth: Option<&str>, now: Instant) {
        let limit = self.settings.config.limits.namespaces;
        let Some(connection) = self.connections.get_mut(key) else { return };
        if connection.socket(&namespace).is_some() {
            return self.refuse_packet(key, now);
        }
        self.laters.supersede(key, &namespace);
        if connection.sockets.len() + self.laters.entering(key) >= limit {
            self.tally.rejected.push(RejectReason::Namespaces);
            let why = Refused::new(Code::LimitReached, "too many namespaces on one connection");
            return self.refuse_connect(key, namespace, why.connect_error());
        }
        if connection.place.is_barred(now) {
            self.tally.rejected.push(RejectReason::FailedAuth);
            let why = Refused::new(Code::RateLimited, BARRED.trim_end());
            return self.refuse_connect(key, namespace, why.connect_error());
        }
        match self.exists(key, &namespace, now) {
            Some(true) => {}
            Some(false) => {
                let why = Refused::bad_request("Invalid namespace");
                return self.refuse_connect(key, namespace, why.connect_error());
            }
            None => return,
        }
        let Some(asker) = self.mint_socket(key, namespace, now) else { return };
        if let Some(admission) = self.admit(&asker, auth, now) {
            self.handle_admission(asker, auth.map(str::to_owned), admission, now);
        }
    }

    /// What the program says to a client that wants in.
    fn handle_admission(&mut self, asker: Asker, auth: Option<String>, admission: Admission, now: Instant) {
        let (identity, greeting) = match admission {
            Admission::Admit(identity) => (identity, None),
            Admission::Welcome(identity, greeting) => (identity, Some(greeting)),
            Admission::Refuse(why) => return self.turn_away(asker, auth.as_deref(), &why, now),
            Admission::Later(later) => {
                self.laters.enter(&asker);
                return self.await_later(asker, later, |gateway, asker, admission, now| {
                    if gateway.laters.arrive(&asker) {
                        gateway.handle_admission(asker, auth, admission, now);
                    }
                });
            }
        };
        // An old client does not know what to say when it comes back.
        let old = self.connections.get(asker.key).is_some_and(|connection| connection.parser() == Parser::Old);
        let recovery = if old { Recovery::Off } else { self.settings.policy.recovery(&asker.namespace) };
        let wish = Wish::of(recovery, auth.as_deref());
        let entrance = Entrance { identity, auth, greeting };
        if !self.settings.policy.enter_namespace(&asker.namespace) {
            self.tally.rejected.push(RejectReason::Namespaces);
            let why = Refused::new(Code::LimitReached, "too many namespaces of this pattern are in use (max_names)");
            return self.refuse_connect(asker.key, asker.namespace, why.connect_error());
        }
        if !self.make_socket(&asker) {
            return self.settings.policy.leave_namespace(&asker.namespace);
        }
        match wish {
            Some(Wish::Begin) => self.begin_session(&asker, entrance, now),
            Some(Wish::Return { pid, token }) => self.come_back(&asker, entrance, &pid, token, now),
            None => self.greet(&asker, None, entrance, now),
        }
    }

    /// The program does not let a client in.
    fn turn_away(&mut self, asker: Asker, auth: Option<&str>, why: &Refused, now: Instant) {
        self.tally.rejected.push(why.code.reason());
        self.refuse_connect(asker.key, asker.namespace, why.connect_error());
        if let Some(connection) = self.connections.get(asker.key).filter(|_| !why.blameless) {
            connection.place.fail(auth, now);
        }
    }

    /// Tells a client that it is not let into a namespace; the connection goes on.
    fn refuse_connect(&mut self, key: ConnKey, namespace: ByteString, why: String) {
        self.tell_client(key, &Packet::ConnectError { nsp: namespace, data: Some(why.into()) });
    }

    /// The name of a socket that may be made; `None` if there is no randomness for its id.
    fn mint_socket(&mut self, key: ConnKey, namespace: ByteString, now: Instant) -> Option<Asker> {
        let mut random = [0; 8];
        if getrandom::fill(&mut random).is_err() {
            self.close(key, CloseReason::ServerClose, now);
            return None;
        }
        let context = &self.context;
        let sid = self.connections.get(key)?.sid;
        let old = sid.revision() == Revision::V3;
        let id = old.then(|| context.by_own_name(&socket_id::own_name(&sid, &namespace))).flatten();
        let id = id
            .unwrap_or_else(|| socket_id::mint(context.node.0, self.shard, random, &context.sid_keys.signing()).into());
        Some(Asker { key, namespace, socket: id })
    }

    /// Makes a socket that its client does not know of yet; `false` if its connection is gone.
    fn make_socket(&mut self, asker: &Asker) -> bool {
        let Some(connection) = self.connections.get_mut(asker.key) else { return false };
        connection.sockets.push(Socket {
            namespace: asker.namespace.clone(),
            id: asker.socket.clone(),
            identity: None,
            rooms: SmallVec::new(),
            joining: SmallVec::new(),
            recovery: None,
        });
        self.sockets.insert(asker.socket.clone(), asker.key);
        self.tally.sockets += 1;
        true
    }

    /// Tells a client that it is in, and puts it where it belongs.
    pub(super) fn greet(&mut self, asker: &Asker, pid: Option<&str>, entrance: Entrance, now: Instant) {
        self.send_connect(asker, pid);
        self.settle(asker, entrance, now);
    }

    /// The answer to a CONNECT.
    pub(super) fn send_connect(&mut self, asker: &Asker, pid: Option<&str>) {
        let answer = match pid {
            Some(pid) => format!(r#"{{"sid":"{}","pid":"{pid}"}}"#, asker.socket),
            None => format!(r#"{{"sid":"{}"}}"#, asker.socket),
        };
        let Some(connection) = self.connections.get_mut(asker.key) else { return };
        if let Some(since) = connection.enter() {
            self.context.metrics.handshake_duration_seconds.observe(clock::now().saturating_duration_since(since));
        }
        self.tell_client(asker.key, &Packet::Connect { nsp: asker.namespace.clone(), auth: Some(answer.into()) });
    }

    /// Puts a socket where it belongs, and tells the program of it.
    pub(super) fn settle(&mut self, asker: &Asker, entrance: Entrance, now: Instant) {
        let Entrance { identity, auth, greeting } = entrance;
        // It may have been revoked since it was admitted.
        if self.context.gate.revoked().judge(&identity).is_err() {
            return self.close(asker.key, CloseReason::Unauthorized, now);
        }
        self.enter_namespace(asker, now);
        if self.is_astray(&asker.socket) {
            self.join(asker, &RoomKey::new(&asker.namespace, &asker.socket), Entry::PLAIN, now);
        }
        self.set_identity(asker, identity, now);
        self.tell_connected(asker);
        self.call(asker.clone(), now, |handler, socket| {
            if let Some(greeting) = greeting {
                greeting(socket);
            }
            handler.on_connect(socket, auth.as_deref());
        });
    }

    /// Makes a socket reachable by what is published to its whole namespace.
    pub(super) fn enter_namespace(&mut self, asker: &Asker, now: Instant) {
        let everyone = RoomKey::new(&asker.namespace, EVERYONE);
        self.join(asker, &everyone, Entry::PLAIN, now);
    }

    /// Says who the client of a socket is: it is in that user's room, and in no other's.
    pub(crate) fn set_identity(&mut self, asker: &Asker, identity: Identity, now: Instant) {
        let Some(socket) = self.socket_of_mut(asker) else { return };
        let room = identity.room();
        let new = (!identity.is_anonymous()).then(|| Box::new(identity));
        let before = std::mem::replace(&mut socket.identity, new).as_deref().and_then(Identity::room);
        self.note_expiry(asker.key, now);
        if before == room {
            return;
        }
        if let Some(room) = before {
            self.leave(asker, &room, now);
        }
        self.enter_own_room(asker, now);
    }

    /// Keeps something of the program's with a socket.
    pub(crate) fn set_data(&mut self, asker: &Asker, data: Option<Box<RawValue>>) {
        let Some(socket) = self.socket_of_mut(asker) else { return };
        let identity = Identity { data, ..socket.identity.take().map(|identity| *identity).unwrap_or_default() };
        socket.identity = (!identity.is_anonymous()).then(|| Box::new(identity));
    }

    /// Makes a socket reachable by what is published to its user.
    fn enter_own_room(&mut self, asker: &Asker, now: Instant) {
        let identity = self.socket_of(asker).and_then(|socket| socket.identity.as_deref());
        let Some(room) = identity.and_then(Identity::room) else { return };
        match self.context.names.room(&room) {
            Ok(()) => {
                self.join(asker, &RoomKey::new(&asker.namespace, &room), Entry::PLAIN, now);
            }
            // Such a name cannot be a room's: the user has none.
            Err(why) => tracing::debug!(%why, "a user without a room"),
        }
    }

    /// Enters again where nobody asked to be, and so nobody would ask again; whether this was such a room.
    pub(super) fn enter_again(&mut self, asker: &Asker, room: RoomId, now: Instant) -> bool {
        let Some(name) = self.rooms.get(room).map(|room| room.key.room().to_owned()) else { return false };
        let identity = self.socket_of(asker).and_then(|socket| socket.identity.as_deref());
        if name == EVERYONE {
            self.enter_namespace(asker, now);
        } else if identity.and_then(Identity::room).is_some_and(|own| own == name) {
            self.enter_own_room(asker, now);
        } else {
            return false;
        }
        true
    }

    fn disconnect(&mut self, key: ConnKey, namespace: &str, now: Instant) {
        if self.connections.get(key).is_none_or(|connection| connection.socket(namespace).is_none()) {
            return self.refuse_packet(key, now);
        }
        self.leave_namespace(key, namespace, Departure::Left, now);
    }

    fn handle_event(&mut self, key: ConnKey, namespace: &str, ack: Option<u64>, args: &Args, now: Instant) {
        self.tally.events += 1;
        let asker = self.asker(key, namespace).filter(|asker| self.is_known(asker));
        let Some(asker) = asker else { return self.refuse_packet(key, now) };
        let Ok(name) = args.event_name() else { return self.refuse_packet(key, now) };
        let ack = ack.map(|id| Ack::new(id, asker.socket.clone()));
        if self.laters.holds(&asker.socket) {
            return self.hold(&asker, args, ack);
        }
        self.ask_application(asker, &Event::new(name, args), ack, now);
    }

    /// Whoever speaks in a namespace of a connection.
    pub(super) fn asker(&self, key: ConnKey, namespace: &str) -> Option<Asker> {
        let socket = self.connections.get(key)?.socket(namespace)?;
        Some(Asker { key, namespace: socket.namespace.clone(), socket: socket.id.clone() })
    }

    /// Whether a socket's client was told that it is in.
    fn is_known(&self, asker: &Asker) -> bool {
        let session = self.socket_of(asker).and_then(|socket| socket.recovery.as_deref());
        session.is_none_or(Session::is_live)
    }

    /// Leaves every room of a socket and forgets it.
    pub(super) fn leave_namespace(&mut self, key: ConnKey, namespace: &str, why: Departure, now: Instant) {
        let Some(asker) = self.asker(key, namespace) else { return };
        if self.is_known(&asker) {
            self.tell_gone(&asker, why);
            self.tell_disconnected(asker.clone(), why, now);
        }
        let Some(connection) = self.connections.get_mut(key) else { return };
        let Some(at) = connection.sockets.iter().position(|socket| socket.id == asker.socket) else { return };
        let socket = connection.sockets.swap_remove(at);
        self.sockets.remove(&socket.id);
        self.laters.forget(&socket.id);
        self.tally.sockets -= 1;
        self.settings.policy.leave_namespace(namespace);
        for (_, token) in &socket.joining {
            self.cancel_join(*token);
        }
        self.end_session(&asker, &socket, why, now);
        for room in socket.rooms {
            self.remove_member(room, key, &asker.socket, now);
        }
        self.end_asks(&asker, now);
    }

    /// Leaves every room of every socket of a connection.
    pub(super) fn leave_everything(&mut self, key: ConnKey, why: Departure, now: Instant) {
        while let Some(namespace) =
            self.connections.get(key).and_then(|c| c.sockets.first()).map(|socket| socket.namespace.clone())
        {
            self.leave_namespace(key, &namespace, why, now);
        }
    }

    /// The answer to this join must not make a member any more.
    pub(super) fn cancel_join(&mut self, token: u64) {
        let pending = usize::try_from(token).ok().and_then(|token| self.pending.get_mut(token));
        let Some(Pending { question: Question::Join(join), asker, .. }) = pending else { return };
        join.cancelled = true;
        if join.manner.present {
            let (room, socket) = (join.room, asker.socket.clone());
            self.depart(room, socket);
        }
    }

    /// Takes a connection out of a room; it gets what came before.
    pub(super) fn remove_member(&mut self, id: RoomId, key: ConnKey, socket: &ByteString, now: Instant) {
        self.deliver_member(id, key);
        self.remove_onlooker(id, key, socket);
        let Some(room) = self.rooms.get_mut(id) else { return };
        if room.remove(&key) && !room.is_namespace() {
            self.tally.memberships -= 1;
            self.tell_member(Webhook::Left, id, socket);
        }
        self.leave_if_empty(id, now);
    }

    /// Tells the slot when nobody here is in the room or on the way into it.
    pub(super) fn leave_if_empty(&mut self, id: RoomId, now: Instant) {
        let Some(room) = self.rooms.get(id) else { return };
        if room.is_empty() && room.joining == 0 {
            let (key, shard) = (room.key.clone(), self.context.shard_of_slot(room.key.slot()));
            if shard == self.shard {
                self.slots.handle_leave(&key, shard, now);
            } else {
                self.outgoing[usize::from(shard)].push(ToShard::Leave { room: key, shard: self.shard });
            }
            self.rooms.remove_if_unused(id);
        }
    }
}

/// A namespace's name to keep: the one in a packet is a slice of all that its client sent with it.
fn kept(namespace: &str) -> ByteString {
    if namespace == ROOT_NAMESPACE { ByteString::from_static(ROOT_NAMESPACE) } else { namespace.into() }
}

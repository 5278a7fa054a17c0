//! Sends packets to one client: events, acks and the replies to its CONNECT.
//!
//! Invariants: a packet is queued on its connection and written when the turn ends; a packet for a socket that is gone
//! is dropped.

use bytes::Bytes;
use bytestring::ByteString;
use protocol::socketio::{Args, Packet};

use super::outgoing::Outgoing;
use crate::{
    formats::{conn_key::ConnKey, envelope},
    metrics::{Direction, Sent},
    runtime::clock,
    shard::{
        connection::{Connection, clients::Clients},
        counters::Tally,
        env::Env,
        handler::{Ack, Outcome, Refused},
        message::{HandlerMessage, Message},
        room::Rooms,
        socket_ref::SocketRef,
        trace::Tracer,
    },
    trace::Actor,
};

impl Sent {
    fn of(packet: &Packet) -> Sent {
        match packet {
            Packet::Connect { .. } => Sent::Connect,
            Packet::ConnectError { .. } => Sent::ConnectError,
            Packet::Disconnect { .. } => Sent::Disconnect,
            Packet::Event { .. } => Sent::Event,
            Packet::Ack { .. } => Sent::Ack,
        }
    }
}

/// Borrows the parts of the gateway that send packets to individual clients.
pub(super) struct Unicast<'a> {
    pub(super) env: &'a Env,
    pub(super) clients: &'a mut Clients,
    pub(super) rooms: &'a Rooms,
    pub(super) outgoing: &'a mut Outgoing,
    pub(super) tally: &'a mut Tally,
}

impl Unicast<'_> {
    pub(super) fn send(&mut self, socket_ref: &SocketRef, packet: &Packet) {
        let Some(connection) = self.clients.get_mut(socket_ref.key) else { return };
        if connection.socket(&socket_ref.namespace).is_some_and(|socket| socket.id == socket_ref.socket) {
            if connection.send_packet_with_token(packet) {
                self.tally.note_sent(Sent::of(packet));
                self.tally.by_name.note_packet(Direction::Out, socket_ref.key, packet, clock::now);
            }
            self.clients.mark_dirty(socket_ref.key);
        }
    }

    /// Sends a packet to a socket unless its connection has queued output. Returns whether it was sent.
    pub(super) fn send_volatile(&mut self, socket_ref: &SocketRef, packet: &Packet) -> bool {
        let busy = self.clients.get_mut(socket_ref.key).is_none_or(|connection| connection.is_busy());
        if busy {
            self.tally.missed += 1;
            self.clients.traced().probe(socket_ref.key).inspect(|probe| probe.show_skipped_packet(packet));
        } else {
            self.send(socket_ref, packet);
        }
        !busy
    }

    /// Sends a socket an event that is encoded as a room's members would receive it.
    pub(super) fn send_payload(&mut self, socket_ref: &SocketRef, payload: &Bytes) {
        if let Some(connection) = self.clients.get_mut(socket_ref.key) {
            self.tally.by_name.note_frames(socket_ref.key, payload, clock::now);
            match connection.send_payload_with_token(&socket_ref.namespace, payload) {
                Ok(()) => self.tally.deliveries += 1,
                Err(error) => {
                    tracing::warn!(%error, "skipped a direct message that cannot be encoded for the client's parser");
                }
            }
            self.clients.mark_dirty(socket_ref.key);
        }
    }

    /// Acknowledges an event of any socket of this node.
    pub(super) fn ack(&mut self, ack: Ack, args: Args) {
        if let Some(socket_ref) = self.clients.find_socket(&ack.of) {
            self.send(&socket_ref, &Packet::Ack { nsp: socket_ref.namespace.clone(), id: ack.id, args });
        } else if let Some(place) = self.env.context.locate_socket(&ack.of)
            && place.node == self.env.context.node.0
            && place.shard != self.env.shard
        {
            self.outgoing.send_to_shard(place.shard, Message::Handler(HandlerMessage::Ack { ack, args }));
        }
    }

    /// Acknowledges an event with the outcome of the request that it caused.
    pub(super) fn ack_outcome(&mut self, ack: Ack, outcome: Result<Outcome, Refused>) {
        let args = match outcome {
            Ok(outcome) => {
                let connection = self.clients.connection_of_socket(&ack.of).and_then(|key| self.clients.get(key));
                outcome.to_ack(connection.map(Connection::parser).unwrap_or_default())
            }
            Err(why) => envelope::ack_args(&why.to_ack_json(), Vec::new()),
        };
        self.ack(ack, args);
    }

    /// Counts a refused event, and sends the reason if its client waits for an ack.
    pub(super) fn refuse(&mut self, ack: Option<Ack>, why: &Refused) {
        self.tally.rejected.push(why.code.reason());
        if let Some(ack) = ack {
            self.ack(ack, envelope::ack_args(&why.to_ack_json(), Vec::new()));
        }
    }

    /// Accepts a CONNECT. `pid` is the private session id of a recoverable socket.
    pub(super) fn accept_connect(&mut self, socket_ref: &SocketRef, pid: Option<&str>) {
        let body = match pid {
            Some(pid) => format!(r#"{{"sid":"{}","pid":"{pid}"}}"#, socket_ref.socket),
            None => format!(r#"{{"sid":"{}"}}"#, socket_ref.socket),
        };
        let Some(connection) = self.clients.get_mut(socket_ref.key) else { return };
        if let Some(since) = connection.mark_connected() {
            self.env.context.metrics.handshake_duration_seconds.observe(clock::now().saturating_duration_since(since));
        }
        self.send_to_connection(
            socket_ref.key,
            &Packet::Connect { nsp: socket_ref.namespace.clone(), auth: Some(body.into()) },
        );
    }

    /// Refuses a CONNECT. The connection stays open.
    pub(super) fn refuse_connect(&mut self, key: ConnKey, namespace: ByteString, why: &Refused) {
        let error = why.connect_error();
        Tracer::new(self.env, self.clients).refused(key, &namespace, Actor::Node, &error);
        self.send_to_connection(key, &Packet::ConnectError { nsp: namespace, data: Some(error.into()) });
    }

    /// Sends a packet that need not belong to an existing socket.
    fn send_to_connection(&mut self, key: ConnKey, packet: &Packet) {
        if let Some(connection) = self.clients.get_mut(key) {
            connection.send_packet(packet);
            self.tally.note_sent(Sent::of(packet));
            self.clients.mark_dirty(key);
        }
    }
}

//! Passes a client's packets to its worker.
//!
//! The worker decides what a packet means, also if it is out of place. The node only reserves socket ids, keeps its
//! own tables up to date, and takes the acks that it requested itself. It closes a connection whose DISCONNECT precedes
//! the reply to its CONNECT, as a stock server does.

use std::time::Instant;

use protocol::{engine::session::CloseReason, socketio::Packet};

use super::executor;
use crate::{
    metrics::{PacketType, RejectReason, WorkerDrop},
    shard::{
        gateway::{Gateway, SocketRef, sockets},
        handler::{Code, DisconnectReason, Refused},
    },
    util::{conn_key::ConnKey, log_limit::warn_limited},
    worker::event::Event,
};

/// A view for handling one packet of a client in worker mode.
pub(in crate::shard::gateway) struct Uplink<'a> {
    gateway: &'a mut Gateway,
    key: ConnKey,
    now: Instant,
}

impl<'a> Uplink<'a> {
    pub(in crate::shard::gateway) fn new(gateway: &'a mut Gateway, key: ConnKey, now: Instant) -> Uplink<'a> {
        Uplink { gateway, key, now }
    }

    /// Handles a packet, or returns it if it is for the Admin UI, which the node serves itself.
    pub(in crate::shard::gateway) fn handle(mut self, packet: Packet) -> Option<Packet> {
        let (Packet::Connect { nsp, .. }
        | Packet::Disconnect { nsp }
        | Packet::Event { nsp, .. }
        | Packet::Ack { nsp, .. }
        | Packet::ConnectError { nsp, .. }) = &packet;
        if self.gateway.env.context.is_admin_ui(nsp) {
            self.release_unused();
            return Some(packet);
        }
        if self.gateway.workers.connections.get(self.key).is_some_and(|owned| !owned.link.has_ended()) {
            self.forward(&packet);
        } else {
            // The client must reconnect before any worker can handle its packets.
            self.gateway.env.context.metrics.worker_dropped.of(WorkerDrop::Packet).inc();
            warn_limited!("dropping a packet and closing its connection, which has no worker any more");
            self.gateway.close(self.key, CloseReason::Rebalanced, self.now);
        }
        None
    }

    /// Takes a connection from its worker if it uses none of the worker's namespaces, for which that would close it.
    fn release_unused(&mut self) {
        let Gateway { workers, clients, .. } = &mut *self.gateway;
        if workers.connections.get(self.key).is_some_and(|owned| owned.reserved.is_empty())
            && clients.get(self.key).is_some_and(|connection| connection.sockets.is_empty())
        {
            workers.connections.detach(self.key, CloseReason::ServerClose);
        }
    }

    fn forward(&mut self, packet: &Packet) {
        let (gateway, key) = (&mut *self.gateway, self.key);
        let received = &gateway.env.context.metrics.packets_received;
        match packet {
            Packet::Connect { nsp, .. } => {
                received.of(PacketType::Connect).inc();
                return self.enter(nsp, packet);
            }
            Packet::Disconnect { nsp } => {
                received.of(PacketType::Disconnect).inc();
                if let Some(socket) = gateway.clients.socket_in(key, nsp) {
                    gateway.remove_socket(&socket, DisconnectReason::Left, self.now);
                } else if gateway.workers.connections.get(key).is_some_and(|owned| owned.has_reserved(nsp)) {
                    // An ADMIT that is in flight would create a socket that the worker is about to remove, or take the
                    // reservation of the client's next CONNECT.
                    return executor::close(gateway, key, CloseReason::ParseError, self.now);
                }
            }
            Packet::Event { .. } => gateway.tally.events += 1,
            Packet::Ack { nsp, id, args } => {
                received.of(PacketType::Ack).inc();
                if let Some(expected) = gateway.acks.take(key, nsp, *id) {
                    return gateway.complete_ack(expected, Ok(args.clone()), self.now);
                }
                if gateway.workers.acks.complete(key, *id, packet, &gateway.env) {
                    return;
                }
            }
            Packet::ConnectError { .. } => _ = received.of(PacketType::Invalid).inc(),
        }
        let packet = packet.encode();
        gateway.workers.connections.notify(key, |conn| Event::Data(conn, &packet));
    }

    /// Reserves a socket id for a CONNECT, and passes both to the worker.
    fn enter(&mut self, namespace: &str, packet: &Packet) {
        let (gateway, key, namespace) = (&mut *self.gateway, self.key, sockets::detach(namespace));
        let Some(connection) = gateway.clients.get(key) else { return };
        let Some(owned) = gateway.workers.connections.get_mut(key) else { return };
        if connection.sockets.len() + owned.reserved.len() >= gateway.env.settings.config.limits.namespaces {
            gateway.tally.rejected.push(RejectReason::Namespaces);
            let why = Refused::new(Code::LimitReached, "too many namespaces on one connection");
            return gateway.unicast().refuse_connect(key, namespace, &why);
        }
        let Some(socket) = sockets::new_socket_id(&gateway.env, &connection.sid, &namespace) else {
            return gateway.close(key, CloseReason::ServerClose, self.now);
        };
        let enter = Event::Enter { conn: owned.id, namespace: &namespace, socket: &socket, packet: &packet.encode() };
        owned.link.queue(enter);
        owned.reserved.push(SocketRef { key, namespace, socket });
    }
}

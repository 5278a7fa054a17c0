//! Passes a client's packets to its worker.
//!
//! The worker decides what a packet means, also if it is out of place. The node only reserves socket ids, keeps its
//! own tables up to date, and takes the acks that it requested itself. It closes a connection whose DISCONNECT has
//! timed out waiting for the worker's reply to the preceding CONNECT.

use std::time::Instant;

use protocol::{engine::session::CloseReason, socketio::Packet};

use super::{
    clients::connections::Deferred,
    host::{Host, Parts},
    moves::{handover, mover::Mover},
    sockets::closing::{close, close_gracefully},
};
use crate::{
    formats::{conn_key::ConnKey, marked_pid::Presented},
    logging::log_limit::warn_limited,
    metrics::{PacketType, RejectReason, WorkerDrop},
    policy::refusal::{Code, Refused},
    shard::{connection::socket_id, disconnect::DisconnectReason, socket_ref::SocketRef},
    worker::{event::Event, route::RouteKey},
};

/// The most keys that a connection may claim beyond `limits.namespaces`. Its worker holds them until it ends.
const FORMER_KEYS_MAX: usize = 256;

/// A view for handling one packet of a client in worker mode.
pub(crate) struct Uplink<'a, G> {
    gateway: &'a mut G,
    key: ConnKey,
    now: Instant,
}

impl<'a, G: Host> Uplink<'a, G> {
    pub(crate) fn new(gateway: &'a mut G, key: ConnKey, now: Instant) -> Uplink<'a, G> {
        Uplink { gateway, key, now }
    }

    /// Handles a packet, or returns it if it is for the Admin UI, which the node serves itself.
    pub(crate) fn handle(mut self, packet: Packet) -> Option<Packet> {
        let (Packet::Connect { nsp, .. }
        | Packet::Disconnect { nsp }
        | Packet::Event { nsp, .. }
        | Packet::Ack { nsp, .. }
        | Packet::ConnectError { nsp, .. }) = &packet;
        if self.gateway.env().context.is_admin_ui(nsp) {
            self.release_unused();
            return Some(packet);
        }
        let recent_leaves = &mut self.gateway.workers_mut().recent_leaves;
        if matches!(packet, Packet::Connect { .. }) {
            recent_leaves.remove(self.key, nsp);
        } else if recent_leaves.contains(self.key, nsp, self.now) {
            self.gateway.env().context.metrics.worker_dropped.of(WorkerDrop::Packet).inc();
            warn_limited!("dropping a packet for a namespace that its client has just left");
            return None;
        }
        let owned = self.gateway.workers().connections.get(self.key);
        if owned.is_some_and(|owned| owned.outlives_worker() || !owned.link.has_ended()) {
            self.forward(packet);
        } else {
            // The client must reconnect before any worker can handle its packets.
            self.gateway.env().context.metrics.worker_dropped.of(WorkerDrop::Packet).inc();
            warn_limited!("dropping a packet and closing its connection, which has no worker any more");
            self.gateway.close(self.key, CloseReason::Rebalanced, self.now);
        }
        None
    }

    /// Takes a connection from its worker if it uses none of the worker's namespaces, for which that would close it.
    fn release_unused(&mut self) {
        if self.gateway.workers().connections.get(self.key).is_some_and(|owned| owned.reserved.is_empty())
            && self.gateway.clients().get(self.key).is_some_and(|connection| connection.sockets.is_empty())
        {
            self.gateway.workers_mut().connections.detach(self.key, CloseReason::ServerClose);
        }
    }

    fn forward(&mut self, mut packet: Packet) {
        let (gateway, key) = (&mut *self.gateway, self.key);
        let received = &gateway.env().context.metrics.packets_received;
        match &packet {
            Packet::Connect { nsp, auth } => {
                received.of(PacketType::Connect).inc();
                // Also without `replay.events`, because the client may come from a node that had the setting.
                let pid = Presented::of(auth.as_deref());
                let auth =
                    if let Presented::Marked(_, rest) = &pid { rest.as_deref().map(Into::into) } else { auth.clone() };
                let packet = Packet::Connect { nsp: nsp.clone(), auth: auth.clone() };
                return self.enter(nsp, auth.as_deref(), &pid, &packet);
            }
            Packet::Disconnect { nsp } => {
                received.of(PacketType::Disconnect).inc();
                if let Some(socket) = gateway.clients().socket_in(key, nsp) {
                    gateway.remove_socket(&socket, DisconnectReason::Left, self.now);
                    gateway.workers_mut().recent_leaves.insert(key, socket_id::detach(nsp), self.now);
                } else if gateway.workers().connections.get(key).is_some_and(|owned| owned.has_reserved(nsp)) {
                    // An ADMIT that is in flight would create a socket that the worker is about to remove, or take the
                    // reservation of the client's next CONNECT.
                    return close(gateway, key, CloseReason::ParseError, self.now);
                }
            }
            Packet::Event { .. } => gateway.tally().events += 1,
            Packet::Ack { nsp, id, args } => {
                received.of(PacketType::Ack).inc();
                if gateway.complete_node_ack(key, nsp, *id, args, self.now) {
                    return;
                }
                let Parts { fanout, workers, .. } = gateway.parts();
                if workers.acks.complete(key, *id, &packet, fanout.env) {
                    return;
                }
            }
            Packet::ConnectError { .. } => _ = received.of(PacketType::Invalid).inc(),
        }
        if let Packet::Ack { nsp, id, .. } = &mut packet {
            let Some(own) = self.ack_id_for_worker(nsp, *id) else { return };
            *id = own;
        }
        let packet = packet.encode();
        self.gateway.workers().connections.notify(key, |conn| Event::Data(conn, &packet));
    }

    /// Returns `None` for a late ack, which an earlier worker of the socket requested.
    fn ack_id_for_worker(&mut self, namespace: &str, id: u64) -> Option<u64> {
        let (socket, connections) =
            (self.gateway.clients().socket_in(self.key, namespace), &mut self.gateway.workers_mut().connections);
        let is_expected =
            connections.is_at_worker(self.key, namespace) && (socket.is_some() || !connections.is_moving(self.key));
        let acks = socket.and_then(|socket| connections.saved_mut(self.key)?.acks(&socket.socket));
        let own = acks.map_or(Some(id), |acks| acks.for_worker(id)).filter(|_| is_expected);
        if own.is_none() {
            self.gateway.env().context.metrics.worker_dropped.of(WorkerDrop::Ack).inc();
            warn_limited!("dropping a client's ack that its present worker did not request");
        }
        own
    }

    /// Reserves a socket id for a CONNECT. Passes both to the worker, after an attempt to recover the client's session.
    fn enter(&mut self, namespace: &str, auth: Option<&str>, pid: &Presented, packet: &Packet) {
        let (gateway, key, namespace) = (&mut *self.gateway, self.key, socket_id::detach(namespace));
        if gateway.workers().sessions.attempts.of_connection(key).any(|socket| socket.namespace == namespace) {
            return close(gateway, key, CloseReason::ParseError, self.now);
        }
        let (env, clients, peers) = (gateway.env(), gateway.clients(), &gateway.workers().peers);
        // A closing connection could not deliver the reply. Its client sends the CONNECT again on the next one.
        let Some(connection) = clients.get(key).filter(|it| !it.session.is_closing_gracefully()) else { return };
        let Some(owned) = gateway.workers().connections.get(key) else { return };
        let route = peers.routes_by_namespace().then(|| RouteKey::of(namespace.as_bytes()));
        let is_elsewhere = route.is_some_and(|route| peers.is_elsewhere(route, &owned.link));
        // Refuse a namespace that `workers.route_by` assigns to another worker. There are two exceptions: the
        // connection already uses the namespace as a routing key, so it follows that key to the other worker; or the
        // connection's worker is being replaced, and keeps serving its existing clients.
        if is_elsewhere
            && !owned.link.lingers()
            && owned.route.is_some()
            && owned.route != route
            && !route.is_some_and(|it| owned.claimed.contains(&it))
        {
            return handover::refuse_elsewhere(gateway, key, namespace);
        }
        if connection.sockets.len() + owned.reserved.len() >= env.settings.config.limits.namespaces {
            gateway.tally().rejected.push(RejectReason::Namespaces);
            let why = Refused::new(Code::LimitReached, "too many namespaces on one connection");
            return gateway.refuse_connect(key, namespace, &why);
        }
        if owned.claimed.len() >= env.settings.config.limits.namespaces.saturating_add(FORMER_KEYS_MAX) {
            warn_limited!("closing a connection that has used too many namespaces as keys of workers.route_by");
            return close_gracefully(gateway, key, CloseReason::Rebalanced, self.now);
        }
        let Some(socket) = socket_id::new_socket_id(env, &connection.sid, &namespace) else {
            return gateway.close(key, CloseReason::ServerClose, self.now);
        };
        let socket = SocketRef { key, namespace, socket };
        let has_replay = env.settings.config.replay.is_on();
        let may_recover = !owned.has_reserved(&socket.namespace) && connection.socket(&socket.namespace).is_none();
        let Some(owned) = gateway.workers_mut().connections.get_mut(key) else { return };
        owned.reserved.push(socket.clone());
        if has_replay {
            owned.reconnects.note_connect(&owned.reserved, pid, auth, self.now);
        }
        if let Some(saved) = &mut owned.saved {
            saved.insert(socket.socket.clone(), auth);
        }
        if route.is_some() && owned.route.is_none() {
            owned.route = route;
            if is_elsewhere {
                return Mover::new(gateway, self.now).redirect(key);
            }
        }
        let Some(route) = route else { return handover::connect(gateway, &socket, packet, may_recover, self.now) };
        let namespace = socket.namespace.clone();
        let new = (!owned.claimed.contains(&route)).then_some((route, &*namespace));
        if new.is_none() && !gateway.workers().connections.awaits_keys(key) {
            return handover::connect(gateway, &socket, packet, may_recover, self.now);
        }
        let step = Deferred::Connect { socket, packet: packet.clone(), may_recover };
        gateway.workers_mut().connections.claim(key, new.as_slice(), step, self.now);
    }
}

//! Applies one operation of a worker, once the scheduler has released it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mesh::room::RoomKey;
use protocol::{
    engine::session::CloseReason,
    socketio::{self, OpenEvent, Parser},
};

use super::{
    acks::Group,
    delivery::Delivery,
    membership::{HistoryJoin, Membership},
    operation::{self, Step},
    selection::{Selector, room_key},
    sequencer::Release,
};
use crate::{
    metrics::{RejectReason, Sent, WorkerWait},
    shard::{
        commands::DisconnectScope,
        gateway::{Gateway, SocketRef},
        handler::DisconnectReason,
    },
    util::{conn_key::ConnKey, log_limit::warn_limited, pace::Pace},
    worker::{
        batch::{JointReply, Share, Shared},
        command::{Action, Broadcast, Bulk, BulkAction, Change, Publish},
        event::Event,
        link::Link,
        packet::{Kind, Packet},
    },
};

/// A view for applying the operations of one link.
pub(super) struct Executor<'a> {
    pub(super) gateway: &'a mut Gateway,
    pub(super) link: &'a Arc<Link>,
    pub(super) now: Instant,
}

impl Executor<'_> {
    pub(super) fn run(&mut self, step: Step) {
        match step {
            Step::Connection(key, action, share) => self.act(key, action, share),
            Step::Shared(Shared::Broadcast(broadcast)) => self.broadcast(&broadcast, &[]),
            Step::Shared(Shared::BroadcastAck { broadcast, timeout, reply }) => {
                self.broadcast_with_ack(&broadcast, timeout, &reply);
            }
            Step::Shared(Shared::Bulk(bulk)) => self.bulk(&bulk),
            Step::Shared(Shared::Marker(publish)) => self.deliver_marker(&publish),
            Step::Shared(Shared::Stop(window)) => self.begin_closing(window),
            // These only had to wait.
            Step::AwaitJoin { .. } | Step::Shared(Shared::Sync(_)) => {}
        }
    }

    fn act(&mut self, key: ConnKey, action: Action, share: Option<Share>) {
        let socket_in = |namespace: &str| self.gateway.clients.socket_in(key, namespace);
        match action {
            Action::Write { volatile, packet } => self.write(key, &packet, volatile),
            Action::Admit { namespace, replay, rooms, packet } => {
                let owned = self.gateway.workers.connections.get_mut(key);
                if let Some(socket) = owned.and_then(|owned| owned.take_reserved(&namespace, packet.body())) {
                    self.admit(&socket, &packet, &Change::Join(rooms), replay);
                }
            }
            Action::Membership { namespace, change } => {
                if let Some(socket) = socket_in(&namespace) {
                    Membership::new(self.gateway, self.now).apply(&socket, &change);
                }
            }
            Action::JoinHistory { request, namespace, room, range } => match socket_in(&namespace) {
                Some(socket) => {
                    let join = HistoryJoin { socket, link: self.link.clone(), request, range, _share: share };
                    Membership::new(self.gateway, self.now).join_with_history(room_key(&namespace, &room), join);
                }
                None => self.link.send_error(request, "not_found", "the socket has disconnected"),
            },
            Action::Replay { namespace, packets } => {
                if let Some(socket) = socket_in(&namespace) {
                    Delivery::of(self.gateway).release(&socket, packets.iter().map(Packet::frames));
                }
            }
            Action::Close => close(self.gateway, key, CloseReason::ServerClose, self.now),
        }
    }

    fn write(&mut self, key: ConnKey, packet: &Packet, volatile: bool) {
        let (gateway, namespace) = (&mut *self.gateway, packet.namespace());
        let Some(connection) = gateway.clients.get_mut(key) else { return };
        if volatile && connection.is_busy() {
            gateway.tally.missed += 1;
            return;
        }
        let converted = (connection.parser() == Parser::Old).then(|| for_old_client(packet)).flatten();
        Delivery::of(gateway).send(key, namespace, converted.as_ref().unwrap_or(packet.frames()));
        gateway.tally.note_sent(match packet.kind() {
            Kind::Connect => Sent::Connect,
            Kind::Disconnect => Sent::Disconnect,
            Kind::Event => Sent::Event,
            Kind::Ack => Sent::Ack,
            Kind::ConnectError => Sent::ConnectError,
        });
        if packet.kind() == Kind::ConnectError
            && let Some(owned) = gateway.workers.connections.get_mut(key)
        {
            owned.take_reserved(namespace, "");
        } else if packet.kind() == Kind::Disconnect
            && let Some(socket) = gateway.clients.socket_in(key, namespace)
        {
            Delivery::of(gateway).release(&socket, std::iter::empty());
            gateway.remove_socket(&socket, DisconnectReason::Dismissed, self.now);
        }
    }

    /// Creates a socket, and writes its CONNECT packet before anything from its rooms.
    fn admit(&mut self, socket: &SocketRef, connect: &Packet, rooms: &Change, replay: bool) {
        let (gateway, key) = (&mut *self.gateway, socket.key);
        if let Some(earlier) = gateway.clients.socket_in(key, &socket.namespace) {
            gateway.remove_socket(&earlier, DisconnectReason::Dismissed, self.now);
        }
        if !gateway.env.settings.policy.enter_namespace(&socket.namespace) {
            gateway.tally.rejected.push(RejectReason::Namespaces);
            warn_limited!("closing a connection: too many namespaces of one pattern are in use (max_names)");
            return close(gateway, key, CloseReason::Overloaded, self.now);
        }
        // The reservation proves that the connection exists.
        gateway.clients.insert_socket(socket);
        gateway.tally.sockets += 1;
        if let Some(since) = gateway.clients.get_mut(key).and_then(|connection| connection.mark_connected()) {
            gateway.env.context.metrics.handshake_duration_seconds.observe(self.now.saturating_duration_since(since));
        }
        if let Some(owned) = gateway.workers.connections.get_mut(key) {
            owned.recoverable = connect.body().contains(r#""pid""#);
        }
        gateway.webhooks.connected(&gateway.clients, socket);
        self.write(key, connect, false);
        let mut membership = Membership::new(self.gateway, self.now);
        membership.enter_namespace(socket);
        membership.apply(socket, rooms);
        if replay {
            let Gateway { workers, env, .. } = &mut *self.gateway;
            workers.output.hold(socket.clone(), self.now + env.settings.extra.workers.timeout);
            let token = workers.token(self.link.id());
            workers.connections.notify(key, |conn| Event::Admitted {
                conn,
                namespace: &socket.namespace,
                token: &token,
            });
        }
    }

    fn broadcast(&mut self, broadcast: &Broadcast, skip: &[ConnKey]) {
        let Broadcast { target, volatile, seq, packet } = broadcast;
        let (workers, link) = (&mut self.gateway.workers, self.link.id());
        let mut with_token = None;
        if *seq > 0
            && let Some(peer) = workers.peers.get_mut(&link)
        {
            peer.seq = *seq;
            with_token = OpenEvent::of(packet.frames()).map(|event| event.with(&workers.token(link)));
        }
        let frames = with_token.as_ref().unwrap_or(packet.frames());
        Delivery::of(self.gateway).broadcast(target, link, frames, *volatile, skip);
    }

    fn broadcast_with_ack(&mut self, broadcast: &Broadcast, timeout: Duration, reply: &JointReply) {
        let Broadcast { target, volatile, packet, .. } = broadcast;
        let recipients = Selector::of(self.gateway).select(target, self.link.id());
        if recipients.is_empty() {
            return;
        }
        reply.add(recipients.len());
        let waiting = recipients.iter().copied().collect();
        let group = Group { link: self.link.clone(), request: reply.request(), waiting, deadline: self.now + timeout };
        let frames = packet.frames_with_ack_id(self.gateway.workers.acks.expect(group, &self.gateway.env));
        Delivery::of(self.gateway).multicast(recipients.into_iter(), &target.namespace, &frames, *volatile);
    }

    fn deliver_marker(&mut self, publish: &Publish) {
        let (gateway, link) = (&mut *self.gateway, self.link.id());
        let room = room_key(&publish.broadcast.target.namespace, &publish.room);
        let timed_out = !gateway.workers.sequencer.is_due(link, publish.number, &room)
            && operation::awaits_frame(&gateway.env, Selector::of(gateway), &room, publish);
        if timed_out {
            gateway.env.context.metrics.worker_order_skipped.of(WorkerWait::Commit).inc();
            warn_limited!("delivering a worker's message to a history room without the order of the room's owner");
        }
        let (frame, skip) = gateway.workers.sequencer.close_marker(link, publish.number, &room).unzip();
        if let Some(frame) = frame {
            gateway.fanout().notify_listeners(&frame);
        }
        self.broadcast(&publish.broadcast, &skip.unwrap_or_default());
        release_frames(self.gateway, &room, self.now);
        // The room's next frame may be the one that another worker's marker waits for.
        self.gateway.workers.stale |= self.gateway.workers.sequencer.has_frames(&room);
    }

    fn bulk(&mut self, Bulk { target, action }: &Bulk) {
        for key in Selector::of(self.gateway).select(target, self.link.id()) {
            let Some(socket) = self.gateway.clients.socket_in(key, &target.namespace) else { continue };
            let connections = &self.gateway.workers.connections;
            let is_own = connections.belongs_to(key, self.link.id());
            match action {
                BulkAction::Membership(change) => {
                    match change {
                        _ if is_own => {}
                        Change::Join(rooms) => connections.notify_joined(&socket, rooms),
                        Change::Leave(rooms) => connections.notify_left(&socket, rooms),
                    }
                    Membership::new(self.gateway, self.now).apply(&socket, change);
                }
                BulkAction::Disconnect { .. } if is_own => {}
                BulkAction::Disconnect { close: false } => self.disconnect(&socket),
                BulkAction::Disconnect { close: true } => {
                    sockets_of(self.gateway, key).iter().for_each(|socket| self.disconnect(socket));
                    close(self.gateway, key, CloseReason::ServerClose, self.now);
                }
            }
        }
    }

    /// Disconnects another worker's socket.
    fn disconnect(&mut self, socket: &SocketRef) {
        let mut delivery = Delivery::of(self.gateway);
        delivery.release(socket, std::iter::empty());
        delivery.take_from_rooms(socket.key);
        self.gateway.disconnect(socket, DisconnectScope::Namespace, self.now);
    }

    /// Schedules all connections of the link to be closed, evenly over `window`.
    fn begin_closing(&mut self, window: Duration) {
        let workers = &mut self.gateway.workers;
        let keys = workers.connections.of_link(self.link.id());
        if let Some(peer) = workers.peers.get_mut(&self.link.id()) {
            let pace = Pace::new(keys.len(), window, self.now);
            peer.closing = Some((keys, pace));
        }
    }
}

/// Delivers the oldest frames of a room, up to the first that waits for a marker.
pub(super) fn release_frames(gateway: &mut Gateway, room: &RoomKey, now: Instant) {
    while let Some(Release { frame, only, timed_out }) = gateway.workers.sequencer.release(room, now) {
        if timed_out {
            gateway.env.context.metrics.worker_order_skipped.of(WorkerWait::Marker).inc();
            warn_limited!("delivering a message of a history room before its worker's link has brought the marker");
        }
        let Some(mut keys) = only else {
            gateway.fanout().append_frame(&frame);
            continue;
        };
        gateway.fanout().notify_listeners(&frame);
        let joined = gateway.rooms.find(room).and_then(|id| gateway.rooms.get(id));
        keys.retain(|key| joined.is_some_and(|room| room.contains(key)));
        Delivery::of(gateway).multicast(keys.into_iter(), room.namespace(), &frame.payload, false);
    }
}

/// Closes a connection's transport after all earlier output.
pub(super) fn close(gateway: &mut Gateway, key: ConnKey, reason: CloseReason, now: Instant) {
    let sockets = sockets_of(gateway, key);
    let mut delivery = Delivery::of(gateway);
    sockets.iter().for_each(|socket| delivery.release(socket, std::iter::empty()));
    delivery.take_from_rooms(key);
    gateway.close(key, reason, now);
    // A polling session stays until its client has fetched the rest. Neither its rooms nor its worker wait for that.
    gateway.remove_sockets(key, DisconnectReason::Closed(reason), now);
    gateway.workers.connections.detach(key, reason);
}

fn sockets_of(gateway: &Gateway, key: ConnKey) -> Vec<SocketRef> {
    let sockets = gateway.clients.get(key).into_iter().flat_map(|connection| &connection.sockets);
    sockets.map(|socket| SocketRef { key, namespace: socket.namespace.clone(), socket: socket.id.clone() }).collect()
}

/// The frames of a CONNECT or CONNECT_ERROR packet for a Socket.IO 2 client. Other packets need no conversion here.
fn for_old_client(packet: &Packet) -> Option<Bytes> {
    let nsp = packet.namespace().clone();
    let packet = match packet.kind() {
        Kind::Connect => socketio::Packet::Connect { nsp, auth: None },
        Kind::ConnectError => socketio::Packet::ConnectError { nsp, data: Some(packet.body().into()) },
        Kind::Disconnect | Kind::Event | Kind::Ack => return None,
    };
    let mut frames = Vec::new();
    packet.encode_as(Parser::Old).put_frames(&mut frames);
    Some(frames.into())
}

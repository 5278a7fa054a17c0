//! Applies one operation of a worker, once the scheduler has released it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mesh::{room::RoomKey, wire::message::Frame};
use protocol::{engine::session::CloseReason, socketio::Parser};

use super::{
    admit,
    clients::resume::{Evacuation, Phase},
    delivery::{
        Message,
        acks::Group,
        selection::{audience, room_key},
    },
    host::{Host, Parts},
    moves::{key_moves, mover::Mover},
    ordering::{operation::Step, storage, subscription::HistoryJoin},
    recovery::restorer::Restorer,
    sockets::{
        cancellation::cancel,
        changes::{self, Changes, Selection},
        closing::{self, close},
        identity, late_removals,
        membership::Membership,
        replay_queue,
        replayer::{self, Replayer},
        retainer,
        tracker::Tracker,
    },
    stored_frames::release_frames,
};
use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    metrics::{WorkerMove, WorkerWait},
    shard::{
        disconnect::{DisconnectReason, DisconnectScope},
        socket_ref::SocketRef,
    },
    trace::Actor,
    worker::{
        batch::{JointReply, Share, Shared},
        causes::ChangedRooms,
        command::{Action, Broadcast, Bulk, BulkAction, Change, Publish},
        link::Link,
        packet::{Kind, Packet},
        publish_id,
    },
};

/// A view for applying the operations of one link.
pub(super) struct Executor<'a, G> {
    pub(super) gateway: &'a mut G,
    pub(super) link: &'a Arc<Link>,
    pub(super) now: Instant,
}

impl<G: Host> Executor<'_, G> {
    pub(super) fn run(&mut self, step: Step) {
        match step {
            Step::Connection(key, action, share) => self.act(key, action, share),
            Step::Shared(Shared::Broadcast(broadcast)) => {
                self.notify_listeners(&broadcast, None);
                self.broadcast(&broadcast, None, None, &[]);
            }
            Step::Shared(Shared::BroadcastAck { broadcast, timeout, reply }) => {
                self.notify_listeners(&broadcast, None);
                self.broadcast_with_ack(&broadcast, timeout, &reply);
            }
            Step::Shared(Shared::Bulk(bulk)) => self.bulk(&bulk),
            Step::Shared(Shared::Marker(publish)) => self.deliver_marker(&publish),
            Step::Shared(Shared::Stop(end)) => self.begin_closing(end.saturating_duration_since(self.now)),
            Step::Sync { key, reply } => self.gateway.workers_mut().newcomers.reply(key, reply),
            // These only had to wait.
            Step::AwaitJoin { .. } | Step::AwaitKeys { .. } | Step::Shared(Shared::Sync(_)) => {}
        }
    }

    fn act(&mut self, key: ConnKey, action: Action, share: Option<Share>) {
        // A worker may send frames for a connection after it has released it.
        if !self.gateway.workers().connections.belongs_to(key, self.link.id()) {
            if let Action::JoinHistory { request, .. } = action {
                self.link.send_error(request, "not_found", "the socket has disconnected");
            }
            return;
        }
        let socket_in = |namespace: &str| self.gateway.clients().socket_in(key, namespace);
        match action {
            Action::Write { volatile, packet, rooms } => {
                if rooms.is_empty() || !replay_queue::hold_back_for(self.gateway, key, &rooms, &packet, self.now) {
                    self.write(key, &packet, volatile);
                }
            }
            Action::Admit(admit) => admit::handle(self.gateway, key, self.link, admit, self.now),
            Action::Emit { socket: id, position, previous, packet } => {
                if let Some(socket) = socket_in(packet.namespace()).filter(|socket| socket.socket == id) {
                    let source = self.link.hello().source();
                    Tracker::new(self.gateway, self.now).note_emit(&socket, source, previous, position);
                    let message = Message { source: Some((source, position)), ..Message::of(packet.frames()) };
                    self.gateway.delivery().send_packet(key, &packet, message, self.now);
                }
            }
            Action::Save { namespace, state } => self.save(key, &namespace, state),
            Action::Identify { namespace, user } => {
                if let Some(socket) = socket_in(&namespace) {
                    identity::identify(self.gateway, &socket, user, self.now);
                }
            }
            Action::Verified { namespace, socket, user } => {
                Restorer::new(self.gateway, self.now).handle_verified(&SocketRef { key, namespace, socket }, user);
            }
            Action::Decline { namespace } => Restorer::new(self.gateway, self.now).decline(key, &namespace),
            // The worker has announced a join that needs a replay of old events. Ignore it if the worker has yet to
            // read this node's `JOINED` or `LEFT` frame for the room, because that frame overrides the join.
            Action::AwaitReplay { room, .. }
                if self.gateway.workers().connections.unseen().at_worker(key, &room).is_some() => {}
            Action::AwaitReplay { room, early, handler_age } => {
                Replayer::new(self.gateway, &room, self.now).announce(key, &early, handler_age);
            }
            Action::Settled => self.gateway.workers_mut().waits.note_settled(key, self.now),
            Action::Seen => self.gateway.workers_mut().connections.unseen_mut().confirm(key),
            Action::Drain => self.gateway.delivery().await_drain(key),
            Action::Departed => key_moves::leave_old_rooms(self.gateway, key, self.now),
            Action::Released { kept } => Mover::new(self.gateway, self.now).handle_released(key, kept),
            Action::Resumed { namespace } => Mover::new(self.gateway, self.now).handle_resumed(key, &namespace),
            Action::Parked { namespace } => closing::handle_parked(self.gateway, key, &namespace, self.now),
            Action::Membership { namespace, change, known } => {
                if let Some(socket) = socket_in(&namespace) {
                    Changes::new(self.gateway, &socket, self.now).apply(&change, &known);
                    Tracker::new(self.gateway, self.now).count_change(&socket);
                }
                if let Change::Leave(rooms) = &change {
                    let left = ChangedRooms { namespace: &namespace, rooms };
                    late_removals::close_after_leave(self.gateway, self.link, left, self.now);
                }
            }
            Action::JoinHistory { request, namespace, room, range } => match socket_in(&namespace) {
                Some(socket) => {
                    let join = HistoryJoin::new(socket, self.link.clone(), request, range, share);
                    Membership::new(self.gateway, self.now).join_with_history(room_key(&namespace, &room), join);
                }
                None => self.link.send_error(request, "not_found", "the socket has disconnected"),
            },
            // The client has to reconnect, which some do not after Engine.IO's close packet.
            Action::Close if self.gateway.workers().connections.moves().phase(key) == Some(Phase::Restoring) => {
                Mover::new(self.gateway, self.now).fail(key, WorkerMove::Refused);
            }
            Action::Close => close(self.gateway, key, CloseReason::ServerClose, self.now),
        }
    }

    fn save(&mut self, key: ConnKey, namespace: &str, state: Bytes) {
        let Some(socket) = self.gateway.clients().socket_in(key, namespace) else { return };
        if let Some(saved) = self.gateway.workers_mut().connections.saved_mut(key) {
            saved.save(&socket.socket, state.clone());
        }
        Tracker::new(self.gateway, self.now).note_state(&socket, state);
    }

    fn write(&mut self, key: ConnKey, packet: &Packet, volatile: bool) {
        let (gateway, namespace) = (&mut *self.gateway, packet.namespace());
        let Some(connection) = gateway.clients_mut().get_mut(key) else { return };
        if volatile && connection.is_busy() {
            gateway.tally().missed += 1;
            gateway.clients().traced().probe(key).inspect(|probe| probe.show_skipped(packet.frames(), Parser::Json));
            return;
        }
        if packet.kind() == Kind::ConnectError {
            gateway.tracer().refused(key, namespace, Actor::Application, packet.body());
        }
        // The client is connected, and would not reconnect with fresh credentials after an error packet.
        if packet.kind() == Kind::ConnectError && !gateway.workers().connections.is_at_worker(key, namespace) {
            return Mover::new(gateway, self.now).handle_refused_socket(key, namespace);
        }
        if packet.kind() == Kind::ConnectError && Restorer::new(gateway, self.now).abandon_verified(key, namespace) {
            return;
        }
        let leaving =
            (packet.kind() == Kind::Disconnect).then(|| gateway.clients().socket_in(key, namespace)).flatten();
        leaving.iter().for_each(|socket| replayer::cancel_all(gateway, socket, self.now));
        let translated = packet.requested_ack().and_then(|id| {
            let socket = gateway.clients().get(key)?.socket(namespace)?.id.clone();
            let acks = gateway.workers_mut().connections.saved_mut(key)?.acks(&socket)?;
            Some(acks.for_client(id)).filter(|for_client| *for_client != id).map(|id| packet.frames_with_ack_id(id))
        });
        gateway.delivery().send_packet(
            key,
            packet,
            Message::of(translated.as_ref().unwrap_or(packet.frames())),
            self.now,
        );
        if packet.kind() == Kind::ConnectError
            && let Some(socket) =
                gateway.workers_mut().connections.get_mut(key).and_then(|it| it.take_reserved(namespace, ""))
        {
            let route = gateway.workers().connections.get(key).and_then(|owned| owned.route);
            self.link.admissions().note_refused(gateway.env().context.workers.admissions(), route, self.now);
            gateway.workers_mut().connections.forget_socket(&socket);
            cancel(gateway, &socket, self.now);
        } else if let Some(socket) = leaving {
            gateway.remove_socket(&socket, DisconnectReason::Dismissed, self.now);
        }
    }

    /// `marker` has the room and the number of a publish, and `stored` its message if that has arrived.
    fn broadcast(
        &mut self,
        broadcast: &Broadcast,
        marker: Option<(&RoomKey, u64)>,
        stored: Option<&Frame>,
        skip: &[ConnKey],
    ) {
        retainer::note_broadcast(self.gateway, broadcast, self.now);
        let Broadcast { target, volatile, position, packet } = broadcast;
        let link = self.link.id();
        let message = Message {
            frames: packet.frames(),
            volatile: *volatile,
            stored: stored.and_then(|frame| Message::of_frame(frame).stored),
            source: (*position > 0).then(|| (self.link.hello().source(), *position)),
        };
        let mut skip = skip.to_vec();
        if let Some(at) = message.source.filter(|_| self.link.hello().start.is_late(*position)) {
            let selector = self.gateway.selector();
            let recovered = audience(target).into_iter().flat_map(|room| selector.recovered_past(&room, at));
            skip.extend(recovered.filter_map(|id| selector.clients.connection_of_socket(&id)));
        }
        if let Some((room, number)) = marker.filter(|(room, _)| self.gateway.workers().waits.has_replays(room)) {
            let (id, excluded) = (publish_id(&self.link.hello().id, number), self.gateway.selector().excluded(target));
            let selects = |_: &G, socket: &SocketRef| !excluded.contains(&socket.key) && !skip.contains(&socket.key);
            let waiting = Replayer::new(self.gateway, room, self.now).withhold(id.into(), message, selects);
            skip.extend(waiting);
        } else {
            replay_queue::hold_back(self.gateway, (target, link), message, &mut skip, self.now);
        }
        self.gateway.delivery().broadcast(target, link, message, &skip);
    }

    /// Passes a broadcast to the listeners of its rooms. Those of the room `stored` receive it from the room's owner.
    fn notify_listeners(&mut self, broadcast: &Broadcast, stored: Option<&RoomKey>) {
        if self.gateway.workers().has_had_listeners() {
            for room in audience(&broadcast.target).into_iter().filter(|room| Some(room) != stored) {
                self.gateway.fanout().notify_listeners_of(room, broadcast.packet.frames());
            }
        }
    }

    fn broadcast_with_ack(&mut self, broadcast: &Broadcast, timeout: Duration, reply: &JointReply) {
        retainer::note_broadcast(self.gateway, broadcast, self.now);
        let Broadcast { target, volatile, packet, .. } = broadcast;
        let recipients = self.gateway.selector().select(target, self.link.id());
        if recipients.is_empty() {
            return;
        }
        reply.add(recipients.len());
        let waiting = recipients.iter().copied().collect();
        let group = Group { link: self.link.clone(), request: reply.request(), waiting, deadline: self.now + timeout };
        let Parts { fanout, workers, .. } = self.gateway.parts();
        let frames = packet.frames_with_ack_id(workers.acks.expect(group, fanout.env));
        self.gateway.delivery().multicast(
            recipients.into_iter(),
            &target.namespace,
            Message { volatile: *volatile, ..Message::of(&frames) },
        );
    }

    fn deliver_marker(&mut self, publish: &Publish) {
        let (gateway, link) = (&mut *self.gateway, self.link.id());
        let room = publish.room_key();
        let (order, recipients) = gateway.scheduling();
        let timed_out =
            !order.sequencer().is_due(link, publish.number, &room) && recipients.awaits_frame(&room, publish);
        if timed_out {
            gateway.env().context.metrics.worker_order_skipped.of(WorkerWait::Commit).inc();
            warn_limited!("delivering a worker's message to a history room without the order of the room's owner");
        }
        let (frame, skip) =
            gateway.workers_mut().order.sequencer_mut().close_marker(link, publish.number, &room).unzip();
        if let Some(frame) = &frame {
            gateway.fanout().notify_listeners(frame);
        }
        self.notify_listeners(&publish.broadcast, Some(&room));
        let log = storage::value_log_of(self.gateway.env(), || room.clone(), publish.broadcast.packet.frames());
        let marker = log.is_none().then_some((&room, publish.number));
        let mut skip = skip.unwrap_or_default();
        if let Some((room, number)) = marker {
            skip.extend(self.gateway.workers().order.sequencer().shown(link, number, room));
        }
        self.broadcast(&publish.broadcast, marker, frame.as_deref(), &skip);
        if let Some(frame) = frame.filter(|_| publish.is_for_replay) {
            Replayer::new(self.gateway, &room, self.now).note_excepted(&frame);
        }
        release_frames(self.gateway, &room, self.now);
        self.gateway.workers_mut().order.note_marker_delivered(&room);
    }

    fn bulk(&mut self, bulk: &Bulk) {
        let Bulk { target, action, .. } = bulk;
        late_removals::close_before_late_leave(self.gateway, self.link, bulk, self.now);
        let Selection { selected, crossed } = changes::select(self.gateway, bulk, self.link);
        late_removals::close_joining(self.gateway, self.link.id(), bulk, &selected, self.now);
        let crossed = crossed.into_iter().map(|key| (key, true));
        for (key, has_crossed) in selected.into_iter().map(|key| (key, false)).chain(crossed) {
            let Some(socket) = self.gateway.clients().socket_in(key, &target.namespace) else { continue };
            let connections = &self.gateway.workers().connections;
            let is_own = !has_crossed
                && connections.belongs_to(key, self.link.id())
                && connections.is_at_worker(key, &target.namespace);
            match action {
                BulkAction::Membership(change) => {
                    replayer::explain_bulk(self.gateway, &socket, change);
                    let cause = (self.link.hello().source(), bulk.position);
                    Changes::new(self.gateway, &socket, self.now).apply_bulk(cause, target, change, is_own);
                }
                // The sender disconnects its own sockets, unless it has just released them.
                BulkAction::Disconnect { .. } if is_own && !connections.is_moving(key) => {}
                BulkAction::Disconnect { close: false } => self.disconnect(&socket),
                BulkAction::Disconnect { close: true } => {
                    self.gateway.clients().sockets_of(key).iter().for_each(|socket| self.disconnect(socket));
                    close(self.gateway, key, CloseReason::ServerClose, self.now);
                }
            }
        }
        late_removals::close_after_bulk(self.gateway, self.link, bulk, self.now);
    }

    /// Disconnects another worker's socket.
    fn disconnect(&mut self, socket: &SocketRef) {
        replayer::cancel_all(self.gateway, socket, self.now);
        self.gateway.delivery().take_from_rooms(socket.key);
        self.gateway.disconnect(socket, DisconnectScope::Namespace, self.now);
    }

    /// Schedules all connections of the link to be moved or closed over `window`.
    fn begin_closing(&mut self, window: Duration) {
        let link = self.link.id();
        self.gateway.workers_mut().peers.set_stop_by(link, self.now + window);
        let (connections, is_linked) =
            (&self.gateway.workers().connections, self.gateway.workers().peers.is_linked(link));
        // The connections of one routing key must not be divided between two workers.
        let is_urgent = |key: &ConnKey| {
            (self.link.hello().resume && !is_linked) || connections.get(*key).is_some_and(|owned| owned.route.is_some())
        };
        let (urgent, keys): (Vec<_>, Vec<_>) = connections.of_link(link).partition(is_urgent);
        let start = if self.link.hello().resume { Evacuation::moving } else { Evacuation::closing };
        self.gateway.workers_mut().evacuations.insert(link, start(keys, window, self.now));
        urgent.into_iter().for_each(|key| Mover::new(self.gateway, self.now).evacuate(key));
    }
}

//! Receives the workers' commands, and runs each as soon as its worker's order allows.
//!
//! Invariant: every wait ends. A marker and a frame wait for each other until a timeout, a cycle between workers is
//! broken when it is found, and a join with history gets a reply from its slot.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::engine::session::CloseReason;

use super::{
    Peer, Workers,
    balancer::Balancer,
    closing::close,
    executor::{Executor, release_frames},
    handover,
    host::{Host, Parts},
    membership::Membership,
    mover::Mover,
    operation::{Operation, Snapshot, Step},
    order::Scheduler,
    restorer::Restorer,
    selection::{Selector, room_key},
    sequencer::LATE_MAX,
    storage::{self, Request},
    tracker::Tracker,
};
use crate::{
    logging::log_limit::warn_limited,
    metrics::WorkerDrop,
    shard::socket_ref::SocketRef,
    worker::{
        ConnId,
        batch::{Batch, Input, Lease, Share, Shared, WorkerMessage},
        command::{Action, HandoverReply, Verdict},
        link::{Link, LinkId},
        rooms::unescape,
    },
};

/// The time between two connections that a node closes because their worker is gone: 2,000 a second.
const CLOSE_INTERVAL: Duration = Duration::from_micros(500);
/// Closing them takes no longer than this, however many they are.
const CLOSE_WINDOW_MAX: Duration = Duration::from_secs(10);

/// A view for running the workers' commands.
pub(crate) struct Driver<'a, G> {
    gateway: &'a mut G,
    now: Instant,
}

impl<'a, G: Host> Driver<'a, G> {
    pub(crate) fn new(gateway: &'a mut G, now: Instant) -> Driver<'a, G> {
        Driver { gateway, now }
    }

    pub(crate) fn handle(&mut self, message: WorkerMessage) {
        let workers = self.gateway.parts().workers;
        match message {
            WorkerMessage::Linked(link) => self.link(link),
            WorkerMessage::Evict { socket, claim } => Restorer::new(self.gateway, self.now).evict(&socket, claim),
            WorkerMessage::Reviewed => {
                workers.review_handshakes();
                let links = workers.links();
                workers.connections.claims_mut().note_workers(&links, self.now);
                let returned = workers.stickiness.note_workers(&links);
                Mover::new(self.gateway, self.now).reroute(&returned);
                let (env, online) = self.gateway.online();
                online.note_workers(env, self.now);
            }
            WorkerMessage::RenewSessions => Tracker::new(self.gateway, self.now).renew_all(),
            WorkerMessage::Batch(Batch { link, inputs, turn, lease, .. }) => {
                workers.turn_shares.push(turn);
                let Some(link) = workers.peers.get(&link).map(|peer| peer.link.clone()) else { return };
                inputs.into_iter().for_each(|input| self.receive(&link, input, &lease));
                link.progress().lock().end_batch(self.gateway.env().shard.into());
            }
            WorkerMessage::Unlinked(id) => {
                workers.sequencer.unlink(id);
                let Some(peer) = workers.peers.get_mut(&id) else { return };
                peer.unlinked_at = Some(self.now);
                let link = peer.link.clone();
                workers.stickiness.note_unlinked(&link);
                let source = link.hello().source();
                if workers.peers.values().all(|peer| peer.unlinked_at.is_some() || peer.link.hello().source() != source)
                {
                    workers.sessions.received.unlink(source, self.now);
                }
                Balancer::new(self.gateway, self.now).note_workers_changed();
                let window = CLOSE_INTERVAL.saturating_mul(u32::try_from(link.connections()).unwrap_or(u32::MAX));
                self.schedule(&link, Step::Shared(Shared::Stop(self.now + window.min(CLOSE_WINDOW_MAX))), None);
            }
        }
    }

    fn link(&mut self, link: Arc<Link>) {
        let (id, hello) = (link.id(), link.hello());
        self.gateway.parts().workers.sessions.received.refresh();
        if hello.position > self.gateway.workers().sessions.received.of(hello.source()) {
            self.handle_missed_operations(&link);
        }
        let Parts { workers, env, .. } = self.gateway.parts();
        workers.sessions.received.expire(env.context.workers.journal().retention(), self.now);
        if hello.is_revised() {
            workers.sessions.received.link(link.clone(), env.shard);
        }
        workers.sequencer.link(id, hello.id.clone(), hello.number);
        workers.interest.greet(&link);
        let (seq, scheduler) = (hello.seq, Scheduler::default());
        workers.peers.insert(id, Peer { link, scheduler, seq, closing: None, stop_by: None, unlinked_at: None });
        Balancer::new(self.gateway, self.now).note_workers_changed();
    }

    /// Handles a worker that has sent operations while it had no link to this node.
    fn handle_missed_operations(&mut self, link: &Link) {
        let received = self.gateway.workers().sessions.received.of(link.hello().source());
        if !link.hello().partial || link.hello().visible.is_some_and(|position| position <= received) {
            // They concern no client, or are lost as in a crash. Later recoveries must not depend on them.
            return Tracker::new(self.gateway, self.now).renew_all();
        }
        // The clients can recover them from another node's journal, and otherwise learn that they have a gap.
        // The close is not graceful: a socket that stayed would record a position beyond the gap.
        for key in self.gateway.workers().connections.keys().collect::<Vec<_>>() {
            warn_limited!(
                worker = link.hello().name,
                "closing the connections that missed broadcasts while a worker had no link"
            );
            close(self.gateway, key, CloseReason::Rebalanced, self.now);
        }
    }

    fn receive(&mut self, link: &Arc<Link>, input: Input, lease: &Lease) {
        let (workers, request) =
            (self.gateway.parts().workers, |id, share| Request { link: link.clone(), id, _share: share });
        match input {
            Input::Verdict(conn, verdict) => self.receive_verdict(link, conn, *verdict),
            Input::Handover(HandoverReply::Tried { conn, accepted }) => {
                Balancer::new(self.gateway, self.now).handle_tried(link.id(), conn, accepted);
            }
            Input::Handover(HandoverReply::Claimed { conn, key, granted }) => {
                workers.connections.claims_mut().handle_claimed(link.id(), conn, key, granted);
            }
            Input::Handover(HandoverReply::Kept { request }) => {
                workers.connections.claims_mut().handle_kept(link.id(), request);
            }
            Input::Handover(HandoverReply::Vacated { request, highest }) => {
                workers.connections.claims_mut().handle_vacated(link.id(), request, highest);
            }
            Input::Handled(handled) => {
                let (env, online) = self.gateway.online();
                online.note_handled(env, link, &handled, self.now);
            }
            Input::Position(position) => workers.sessions.received.advance(link.hello().source(), position),
            Input::Parked { socket: id, position } => {
                workers.sessions.received.advance(link.hello().source(), position);
                if workers.connections.has_parking()
                    && let Some(SocketRef { key, namespace, .. }) = self.gateway.clients().find_socket(&id)
                {
                    self.schedule(link, Step::Connection(key, Action::Parked { namespace }, None), Some(lease));
                }
            }
            Input::Connection(conn, action, share) => self.receive_action(link, conn, action, share, lease),
            Input::Shared(shared) => {
                if let Some((position, _)) = shared.numbered() {
                    workers.sessions.received.advance(link.hello().source(), position);
                }
                if let Shared::Marker(publish) = &shared {
                    let room = room_key(&publish.broadcast.target.namespace, &publish.room);
                    if !workers.sequencer.open_marker(link.id(), publish.number, room, self.now) {
                        return;
                    }
                }
                self.schedule(link, Step::Shared(shared), Some(lease));
            }
            Input::Submit { request: id, publish, share } => {
                let message = storage::message(self.gateway.env(), link, &publish);
                self.gateway.submit(request(id, share), message, self.now);
            }
            Input::Read { request: id, namespace, room, range, share } => {
                let page = storage::page(self.gateway.env(), &namespace, &room, &range);
                self.gateway.read(request(id, share), page);
            }
        }
    }

    fn receive_verdict(&mut self, link: &Link, conn: ConnId, verdict: Verdict) {
        if let Some(key) = self.gateway.workers().connections.find(link.id(), conn) {
            Mover::new(self.gateway, self.now).handle_verdict(key, link, &verdict);
        } else if !Balancer::new(self.gateway, self.now).handle_verdict(link, conn, &verdict) {
            let Parts { workers, env, .. } = self.gateway.parts();
            workers.connections.decide(link.id(), conn, verdict, env.context.workers.admissions(), self.now);
        }
    }

    fn receive_action(&mut self, link: &Arc<Link>, conn: ConnId, action: Action, share: Option<Share>, lease: &Lease) {
        let connections = &mut self.gateway.parts().workers.connections;
        let key = connections.find(link.id(), conn);
        if let Action::Released { kept: false } = action {
            connections.origins_mut().note_released(key, conn);
        }
        let Some(key) = key else {
            if let Action::JoinHistory { request, .. } = action {
                link.send_error(request, "not_found", "the socket has disconnected");
            } else if let Action::Close = action {
                connections.close_handshake(link.id(), conn);
            }
            return;
        };
        let wait = match (&action, &share) {
            (Action::JoinHistory { namespace, room, .. }, Some(share)) => {
                Some(Step::AwaitJoin { key, room: room_key(namespace, room), join: Arc::downgrade(share) })
            }
            _ => None,
        };
        self.schedule(link, Step::Connection(key, action, share), Some(lease));
        if let Some(wait) = wait {
            self.schedule(link, wait, Some(lease));
        }
    }

    /// Appends a step to its worker's order, and runs it unless it has to wait.
    fn schedule(&mut self, link: &Arc<Link>, step: Step, lease: Option<&Lease>) {
        if let Some(peer) = self.gateway.parts().workers.peers.get_mut(&link.id()) {
            peer.scheduler.push(Operation { step, _lease: lease.cloned() });
        }
        while self.run_one(link, |scheduler, shard| scheduler.pop(shard)) {}
    }

    /// Runs the operation that `take` removes from a link's scheduler. Returns whether there was one.
    fn run_one(
        &mut self,
        link: &Arc<Link>,
        take: impl Fn(&mut Scheduler<Operation>, &Snapshot<'_>) -> Option<Operation>,
    ) -> bool {
        let Parts { env, clients, rooms, workers: Workers { peers, connections, sequencer, sessions, .. }, .. } =
            self.gateway.parts();
        let selector = Selector { clients, rooms, connections };
        let shard = Snapshot { env, selector, sequencer, attempts: &sessions.attempts, link: link.id(), now: self.now };
        let Some(operation) = peers.get_mut(&link.id()).and_then(|peer| take(&mut peer.scheduler, &shard)) else {
            return false;
        };
        Executor { gateway: self.gateway, link, now: self.now }.run(operation.step);
        true
    }

    /// Runs the waiting operations that have become ready. Called in every round of a turn.
    pub(crate) fn run_ready(&mut self) {
        while self.gateway.workers().stale {
            for room in std::mem::take(&mut self.gateway.parts().workers.unsettled) {
                release_frames(self.gateway, &room, self.now);
            }
            let waiting = self.gateway.workers().peers.values().filter(|peer| !peer.scheduler.is_empty());
            let links: Vec<Arc<Link>> = waiting.map(|peer| peer.link.clone()).collect();
            // Workers that publish to one room alternate. Taking only the oldest operations makes each step cheap.
            while links.iter().filter(|link| self.run_one(link, |it, shard| it.pop_oldest(shard))).count() > 0 {}
            self.gateway.parts().workers.stale = false;
            for link in &links {
                if let Some(peer) = self.gateway.parts().workers.peers.get_mut(&link.id()) {
                    peer.scheduler.retry();
                }
                while self.run_one(link, |scheduler, shard| scheduler.pop(shard)) {}
            }
            if !self.gateway.workers().stale {
                self.break_cycle();
            }
        }
        Restorer::new(self.gateway, self.now).wake_caught_up();
        let Parts { workers, env, .. } = self.gateway.parts();
        if workers.enabled && workers.stickiness.note_old_nodes(env.context.old_peers.any()) {
            Mover::new(self.gateway, self.now).reroute(&[]);
        }
        Mover::new(self.gateway, self.now).place_held();
        handover::run_granted(self.gateway, self.now);
        // A connection whose key another worker keeps is held again.
        Mover::new(self.gateway, self.now).place_held();
        Tracker::new(self.gateway, self.now).write_records();
        let Parts { workers, clients, env, .. } = self.gateway.parts();
        workers.output.backlogs().check(clients, &workers.connections, env);
    }

    fn break_cycle(&mut self) {
        let Parts { workers, env, .. } = self.gateway.parts();
        let oldest_marker = |(link, peer): (&LinkId, &Peer)| {
            let Step::Shared(Shared::Marker(publish)) = &peer.scheduler.oldest()?.step else { return None };
            Some((*link, publish.number))
        };
        let markers: BTreeMap<LinkId, u64> = workers.peers.iter().filter_map(oldest_marker).collect();
        if workers.sequencer.break_cycle(&markers, self.now) {
            env.context.metrics.worker_order_cycles.inc();
            workers.stale = true;
        }
    }

    /// Ends the waits that have timed out, and moves or closes the next connections of workers that stop or are gone.
    pub(crate) fn handle_timeout(&mut self) {
        let (workers, now) = (self.gateway.parts().workers, self.now);
        if workers.next_tick.take_if(|at| *at <= now).is_none() {
            return;
        }
        workers.stale = true;
        workers.unsettled.extend(workers.sequencer.sweep(now));
        workers.acks.expire(now);
        workers.connections.claims_mut().tick();
        let mut due = Vec::new();
        for peer in workers.peers.values_mut() {
            if let Some(departures) = &mut peer.closing {
                due.extend(departures.take_due(workers.connections.moves().busy(now), now));
            }
            peer.closing.take_if(|departures| departures.is_empty());
        }
        let is_over = |peer: &Peer| {
            peer.unlinked_at.is_some_and(|at| at + LATE_MAX <= now)
                && peer.scheduler.is_empty()
                && peer.closing.is_none()
        };
        workers.peers.extract_if(.., |_, peer| is_over(peer)).for_each(|(link, _)| workers.sequencer.forget(link));
        for socket in workers.output.take_overdue(now) {
            if self.gateway.clients().socket(&socket).is_some() {
                self.gateway.env().context.metrics.worker_dropped.of(WorkerDrop::Replay).inc();
                warn_limited!("closing a recovered connection: its worker sent no replay within workers.timeout");
                close(self.gateway, socket.key, CloseReason::Rebalanced, now);
            }
        }
        while let Some(key) = self.gateway.parts().workers.connections.take_overdue_park(now) {
            close(self.gateway, key, CloseReason::Rebalanced, now);
        }
        let mut mover = Mover::new(self.gateway, now);
        due.into_iter().for_each(|key| mover.evacuate(key));
        mover.handle_timeout();
        Balancer::new(self.gateway, now).handle_timeout();
        Membership::new(self.gateway, now).retry();
        let Parts { workers, clients, rooms, .. } = self.gateway.parts();
        if workers.interest.needs_sweep() {
            let sockets = clients.iter().flat_map(|(_, connection)| &connection.sockets).map(|socket| &*socket.id);
            workers.interest.sweep(rooms.keys().map(|room| unescape(room.room())).chain(sockets));
        }
    }
}

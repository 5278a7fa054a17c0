//! Receives the workers' commands, and runs each as soon as its worker's order allows.
//!
//! Invariant: every wait ends. A marker and a frame wait for each other until a timeout, a cycle between workers is
//! broken when it is found, and a join with history gets a reply from its slot.

use std::{sync::Arc, time::Instant};

use protocol::engine::session::CloseReason;

use super::{
    clients::{peers::Unlinked, sessions::Missing},
    delivery::selection::room_key,
    executor::Executor,
    host::{Host, Parts},
    memberships,
    moves::{balancer::Balancer, handover, mover::Mover, router::Router},
    ordering::{
        operation::{Operation, Step},
        order::Pick,
        sequencer::{REMOTE_TIMEOUT, TIMEOUT},
        storage::{self, Request},
    },
    recovery::{announcer, restorer::Restorer},
    sockets::{
        closing::close, continuity, late_removals, membership::Membership, replayer, retainer, tracker::Tracker,
    },
    state::Workers,
    stored_frames::release_frames,
    value_writer,
};
use crate::{
    shard::socket_ref::SocketRef,
    worker::{
        ConnId,
        batch::{Batch, Input, Lease, Share, Shared, WorkerMessage},
        command::Action,
        handover_reply::HandoverReply,
        link::{Link, LinkId},
        verdict::Verdict,
    },
};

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
        match message {
            WorkerMessage::Linked(link) => self.link(link),
            WorkerMessage::Evict { socket, claim } => Restorer::new(self.gateway, self.now).evict(&socket, claim),
            WorkerMessage::Evacuate(link, window) => {
                if self.gateway.workers().peers.is_linked(link.id()) {
                    self.schedule(&link, Step::Shared(Shared::Stop(self.now + window)), None);
                }
            }
            WorkerMessage::Announced { is_confirmed } => announcer::end_round(self.gateway, is_confirmed, self.now),
            WorkerMessage::Refuted(socket) => announcer::handle_refuted(self.gateway, &socket, self.now),
            WorkerMessage::Reviewed => self.review_workers(),
            WorkerMessage::RenewSessions => Tracker::new(self.gateway, self.now).renew_all(),
            WorkerMessage::ListKeys(links, to) => _ = to.send(handover::list_keys(self.gateway.workers(), &links)),
            WorkerMessage::Census(census) => handover::handle_census(self.gateway, census, self.now),
            WorkerMessage::GiveUpKey(key, maker) => handover::give_up_unused(self.gateway, key, &maker, self.now),
            WorkerMessage::CountMemberships(to) => _ = to.send(memberships::count(self.gateway)),
            WorkerMessage::Undelivered(sockets) => continuity::handle_undelivered(self.gateway, &sockets, self.now),
            WorkerMessage::Checked => self.gateway.workers_mut().order.handle_tick(self.now),
            WorkerMessage::CheckValue(log) => value_writer::check(self.gateway, log),
            WorkerMessage::Overdue(source, bulks) => {
                late_removals::handle_overdue(self.gateway, source, bulks.as_deref(), self.now);
            }
            WorkerMessage::Batch(Batch { link, inputs, turn, lease, .. }) => {
                self.gateway.workers_mut().order.hold_for_turn(turn);
                let Some(link) = self.gateway.workers().peers.get(link).cloned() else { return };
                inputs.into_iter().for_each(|input| self.receive(&link, input, &lease));
                link.progress().lock().end_batch(self.gateway.env().shard.into());
            }
            WorkerMessage::Unlinked(id) => self.unlink(id),
        }
    }

    fn review_workers(&mut self) {
        self.gateway.handshakes().review();
        let links = self.gateway.workers().peers.running();
        self.gateway.workers_mut().connections.claims_mut().note_workers(&links, self.now);
        Mover::new(self.gateway, self.now).reroute();
        let Parts { fanout, online, .. } = self.gateway.parts();
        online.note_workers(fanout.env, self.now);
    }

    fn link(&mut self, link: Arc<Link>) {
        let (hello, env) = (link.hello(), self.gateway.env());
        let (shard, retention) = (env.shard, env.context.workers.journal().retention());
        match self.gateway.workers_mut().sessions.received.missing_before(&link) {
            Missing::Nothing => {}
            Missing::Harmless => Tracker::new(self.gateway, self.now).renew_all(),
            Missing::Events => {
                // The last checkpoints must list even a sender that has never reached this node, or no recovery would
                // look for its operations.
                self.gateway.workers_mut().sessions.received.advance(hello.source(), 0);
                continuity::handle_link_gap(self.gateway, &hello.name, hello.lost_rooms.as_deref(), self.now);
            }
        }
        let received = &mut self.gateway.workers_mut().sessions.received;
        received.expire(retention, self.now);
        received.link(link.clone(), shard);
        self.gateway.workers_mut().interest.greet(&link);
        self.gateway.workers_mut().order.link(link.clone());
        handover::revoke_regranted(self.gateway.workers_mut(), &link);
        self.gateway.workers_mut().peers.insert(link);
        Balancer::new(self.gateway, self.now).note_workers_changed();
    }

    fn unlink(&mut self, id: LinkId) {
        self.gateway.workers_mut().order.unlink(id);
        let Some(Unlinked { link, was_last, close_by }) = self.gateway.workers_mut().peers.unlink(id, self.now) else {
            return;
        };
        if was_last {
            self.gateway.workers_mut().sessions.received.unlink(link.hello().source(), self.now);
        }
        Balancer::new(self.gateway, self.now).note_workers_changed();
        // The connections of a stock server end with its process. A client that stays connected for longer loses the
        // events that it would have buffered, and its retries begin later.
        let close_by = if self.gateway.env().settings.config.has_application() { self.now } else { close_by };
        self.schedule(&link, Step::Shared(Shared::Stop(close_by)), None);
    }

    fn receive(&mut self, link: &Arc<Link>, input: Input, lease: &Lease) {
        let (source, request) = (link.hello().source(), |id, share| Request { link: link.clone(), id, _share: share });
        match input {
            Input::Verdict(conn, verdict) => self.receive_verdict(link, conn, *verdict),
            Input::Handover(reply) => self.receive_handover(link.id(), &reply),
            Input::Handled(handled) => {
                let Parts { fanout, online, .. } = self.gateway.parts();
                online.note_handled(fanout.env, link, &handled, self.now);
            }
            Input::Exception(conn, exception) => {
                let key = self.gateway.workers().connections.find(link.id(), conn);
                self.gateway.tracer().handler_failed(key, &exception);
            }
            Input::Position(position) => self.gateway.workers_mut().sessions.received.advance(source, position),
            Input::Parked { socket: id, position } => {
                self.gateway.workers_mut().sessions.received.advance(source, position);
                if self.gateway.workers().connections.has_parking()
                    && let Some(SocketRef { key, namespace, .. }) = self.gateway.clients().find_socket(&id)
                {
                    self.schedule(link, Step::Connection(key, Action::Parked { namespace }, None), Some(lease));
                }
            }
            Input::Connection(conn, action, share) => self.receive_action(link, conn, action, share, lease),
            Input::Sync(conn, reply) => {
                if let Some(key) = self.gateway.workers().connections.find(link.id(), conn) {
                    self.schedule(link, Step::Sync { key, reply }, Some(lease));
                }
            }
            Input::Shared(shared) => {
                if let Some((position, _)) = shared.numbered() {
                    self.gateway.workers_mut().sessions.received.advance(source, position);
                }
                if let Shared::Marker(publish) = &shared {
                    let room = storage::stored_in(self.gateway.env(), publish);
                    // A resent or repaired marker is already old, so it does not need the longer wait.
                    let is_fresh = !link.hello().start.is_late(publish.number);
                    let deadline =
                        self.now + if publish.submit.is_none() && is_fresh { REMOTE_TIMEOUT } else { TIMEOUT };
                    let sequencer = self.gateway.workers_mut().order.sequencer_mut();
                    if !sequencer.open_marker(link.id(), publish.number, room, deadline) {
                        return;
                    }
                }
                if self.gateway.workers().reads_packets()
                    && let Some(broadcast) = shared.broadcast()
                    && let Some(wait) = Router::new(self.gateway, self.now).check_broadcast(link, broadcast)
                {
                    self.schedule(link, wait, Some(lease));
                }
                self.schedule(link, Step::Shared(shared), Some(lease));
            }
            Input::Submit { request: id, publish, share } => {
                let message = storage::message(self.gateway.env(), link, &publish);
                self.gateway.submit(request(id, share), message, self.now);
            }
            Input::Value { write, request: waiting } => {
                value_writer::push(self.gateway, write, waiting.map(|(id, share)| request(id, share)), self.now);
            }
            Input::Read { request: id, namespace, room, range, share } => {
                let page = storage::page(self.gateway.env(), &namespace, &room, &range);
                self.gateway.read(request(id, share), page);
            }
        }
    }

    fn receive_handover(&mut self, link: LinkId, reply: &HandoverReply) {
        let claims = self.gateway.workers_mut().connections.claims_mut();
        match *reply {
            HandoverReply::Claimed { conn, key, granted } => claims.handle_claimed(link, conn, key, granted),
            HandoverReply::Kept { request } => claims.handle_kept(link, request),
            HandoverReply::Contested { request } => claims.handle_contested(link, request),
            HandoverReply::Vacated { request, highest } => claims.handle_vacated(link, request, highest),
            HandoverReply::Tried { conn, accepted } => {
                Balancer::new(self.gateway, self.now).handle_tried(link, conn, accepted);
            }
        }
    }

    fn receive_verdict(&mut self, link: &Link, conn: ConnId, verdict: Verdict) {
        if let Some(key) = self.gateway.workers().connections.find(link.id(), conn) {
            Mover::new(self.gateway, self.now).handle_verdict(key, link, &verdict);
        } else if !Balancer::new(self.gateway, self.now).handle_verdict(link, conn, &verdict) {
            self.gateway.handshakes().decide(link.id(), conn, verdict, self.now);
        }
    }

    fn receive_action(&mut self, link: &Arc<Link>, conn: ConnId, action: Action, share: Option<Share>, lease: &Lease) {
        let connections = &mut self.gateway.workers_mut().connections;
        let key = connections.find(link.id(), conn);
        if let Action::Released { kept: false } = action {
            connections.origins_mut().note_released(key, conn);
        }
        let Some(key) = key else {
            if let Action::JoinHistory { request, .. } = action {
                link.send_error(request, "not_found", "the socket has disconnected");
            } else if let Action::Close = action {
                self.gateway.handshakes().close(link.id(), conn);
            }
            return;
        };
        announcer::before_action(self.gateway, key, &action, self.now);
        if self.gateway.workers().reads_packets()
            && let Some(wait) = Router::new(self.gateway, self.now).check_action(link, key, &action)
        {
            self.schedule(link, wait, Some(lease));
        }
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
        self.gateway.workers_mut().order.push(link.id(), Operation { step, _lease: lease.cloned() });
        while self.run_one(link, Pick::Next) {}
    }

    /// Runs one operation of a link. Returns whether there was one that could run.
    fn run_one(&mut self, link: &Arc<Link>, pick: Pick) -> bool {
        let (order, recipients) = self.gateway.scheduling();
        let Some(operation) = order.pop(link.id(), pick, recipients, self.now) else { return false };
        Executor { gateway: self.gateway, link, now: self.now }.run(operation.step);
        true
    }

    /// Runs the waiting operations that have become ready. Called in every round of a turn.
    pub(crate) fn run_ready(&mut self) {
        let faults = self.gateway.store_faults();
        self.gateway.workers_mut().order.sequencer_mut().set_store_faults(faults);
        self.gateway.workers_mut().waits.set_store_faults(faults);
        while self.gateway.workers().order.needs_review() {
            self.review_order();
        }
        let Workers { sessions, order, .. } = self.gateway.workers_mut();
        sessions.wake_caught_up(|received, attempt| order.applied(received, |room| attempt.watches(room)));
        Mover::new(self.gateway, self.now).place_held();
        handover::run_granted(self.gateway, self.now);
        // A connection whose key another worker keeps is held again.
        Mover::new(self.gateway, self.now).place_held();
        Tracker::new(self.gateway, self.now).write_records();
        announcer::begin_round(self.gateway);
        self.gateway.delivery().check_backlogs();
    }

    fn review_order(&mut self) {
        for room in self.gateway.workers_mut().order.take_unsettled() {
            release_frames(self.gateway, &room, self.now);
        }
        let links = self.gateway.workers().order.waiting_links();
        // Workers that publish to one room alternate. Taking only the oldest operations makes each step cheap.
        while links.iter().filter(|link| self.run_one(link, Pick::Oldest)).count() > 0 {}
        self.gateway.workers_mut().order.begin_review();
        for link in &links {
            self.gateway.workers_mut().order.retry(link.id());
            while self.run_one(link, Pick::Next) {}
        }
        let Workers { order, waits, .. } = self.gateway.workers_mut();
        if !order.needs_review() && order.break_cycle(|room| waits.is_probing(room, self.now), self.now) {
            self.gateway.env().context.metrics.worker_order_cycles.inc();
        }
    }

    /// Ends the waits that have timed out, and moves or closes the next connections of workers that stop or are gone.
    pub(crate) fn handle_tick(&mut self) {
        let now = self.now;
        self.gateway.workers_mut().order.handle_tick(now);
        self.gateway.workers_mut().connections.claims_mut().tick();
        let busy = self.gateway.workers().connections.moves().busy(now);
        let due = self.gateway.workers_mut().evacuations.take_due(busy, now);
        self.forget_links();
        continuity::handle_tick(self.gateway, now);
        while let Some(key) = self.gateway.workers_mut().connections.take_overdue_park(now) {
            close(self.gateway, key, CloseReason::Rebalanced, now);
        }
        let mut mover = Mover::new(self.gateway, now);
        due.into_iter().for_each(|key| mover.evacuate(key));
        mover.handle_timeout();
        Balancer::new(self.gateway, now).handle_timeout();
        Membership::new(self.gateway, now).retry();
        replayer::handle_tick(self.gateway, now);
        retainer::handle_tick(self.gateway, now);
        value_writer::handle_tick(self.gateway, now);
    }

    fn forget_links(&mut self) {
        let Workers { peers, order, evacuations, .. } = self.gateway.workers_mut();
        for link in peers.expire(|link| order.has_waiting(link) || evacuations.contains(link), self.now) {
            order.forget(link);
        }
    }
}

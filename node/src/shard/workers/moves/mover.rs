//! The steps of a connection's move from one worker to another.
//!
//! Invariant: every move ends. If the connection cannot be resumed, its transport is closed without an error packet,
//! so that its client reconnects.

use std::{sync::Arc, time::Instant};

use protocol::engine::session::CloseReason;

use super::key_moves;
use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    metrics::{CauseClass, KeyMove, WorkerMove},
    shard::workers::{
        clients::{
            claims::Candidate,
            connections::{Deferred, Owned},
            resume::{
                Phase, placement,
                transitions::{Action, Leaving, RELEASE_TIME_MIN, Reason, Stage},
            },
        },
        host::Host,
        sockets::{
            admission::rooms_of,
            cancellation::cancel_all,
            closing::{close, close_gracefully},
            tracker::Tracker,
        },
    },
    trace::Cause,
    worker::{
        ConnId,
        event::{Event, Restore},
        link::Link,
        route::RouteKey,
        verdict::Verdict,
    },
};

/// The most connections that a shard has with their new workers' middleware, which usually queries a database.
const RESTORING_MAX: usize = 256;
/// A connection that has outlived this many workers within one move may be what ends them.
const OFFERS_MAX: u32 = 5;
/// The most workers at which a connection looks for its keys within one move.
const DIVERSIONS_MAX: u32 = 16;
/// The most workers that may refuse a connection within one move.
const REFUSALS_MAX: usize = 3;

/// A view for moving connections.
pub(crate) struct Mover<'a, G> {
    gateway: &'a mut G,
    now: Instant,
}

/// Leaving the old worker.
impl<'a, G: Host> Mover<'a, G> {
    pub(crate) fn new(gateway: &'a mut G, now: Instant) -> Mover<'a, G> {
        Mover { gateway, now }
    }

    /// Moves or closes the connections whose worker goes on running but must not have them.
    pub(crate) fn reroute(&mut self) {
        let (connections, peers) = (&self.gateway.workers().connections, &self.gateway.workers().peers);
        if !self.gateway.env().settings.config.workers.has_keys()
            && peers.links().all(|link| link.connections() == 0 || !link.must_have_no_clients())
        {
            return;
        }
        let is_running = |key: &ConnKey| connections.get(*key).is_some_and(|owned| owned.link.is_open());
        let keys: Vec<ConnKey> = connections.keys().filter(is_running).collect();
        keys.into_iter().for_each(|key| self.evacuate(key));
    }

    /// Takes a connection that is waiting for its key to the worker that keeps it, if there is one.
    pub(crate) fn divert(&mut self, key: ConnKey, keeper: Option<Candidate>) {
        if let Some(plan) = self.gateway.workers_mut().connections.moves_mut().plan_mut(key) {
            plan.diversions = (plan.diversions + 1).min(DIVERSIONS_MAX);
        }
        self.redirect(key);
        if let Some(plan) = self.gateway.workers_mut().connections.moves_mut().plan_mut(key) {
            plan.keeper = keeper;
        }
    }

    /// Takes a connection from a worker that has none of its sockets.
    pub(crate) fn redirect(&mut self, key: ConnKey) {
        self.gateway.workers().connections.notify(key, |conn| Event::Closed(conn, "transport close"));
        self.hold(key);
    }

    /// Whether a connection has, or has had, namespaces that belong to different workers.
    fn is_divided(&self, key: ConnKey, route: RouteKey) -> bool {
        let (connections, peers) = (&self.gateway.workers().connections, &self.gateway.workers().peers);
        peers.routes_by_namespace()
            && peers.worker_for(route).is_some_and(|link| {
                let sockets = self.gateway.clients().sockets_of(key);
                let claimed = connections.get(key).into_iter().flat_map(|owned| owned.claimed.iter().copied());
                let mut keys = sockets.iter().map(|socket| RouteKey::of(socket.namespace.as_bytes())).chain(claimed);
                keys.any(|key| peers.is_elsewhere(key, link))
            })
    }

    /// Moves or closes a connection if its worker stops, is gone, or is not the right one for it.
    pub(crate) fn evacuate(&mut self, key: ConnKey) {
        let (connections, peers) = (&self.gateway.workers().connections, &self.gateway.workers().peers);
        let Some(owned) = connections.get(key) else { return };
        let has_sockets = self.gateway.clients().get(key).is_some_and(|connection| !connection.sockets.is_empty());
        let (stage, link) = (connections.stage(key, has_sockets), owned.link.id());
        let Some(reason) = self.reason_to_leave(key, owned, stage) else { return };
        let is_gone = !peers.is_linked(link) && !self.gateway.workers().order.has_waiting(link);
        let leaving = Leaving { reason, stage, portable: owned.portable(), is_gone, stop_by: peers.stop_by(link) };
        self.perform(key, leaving.action(self.now));
    }

    fn reason_to_leave(&self, key: ConnKey, owned: &Owned, stage: Stage) -> Option<Reason> {
        let (peers, Owned { link, route, .. }) = (&self.gateway.workers().peers, owned);
        let has_key = !matches!(stage, Stage::Claiming | Stage::Reclaiming)
            && owned.routes().filter_map(|route| peers.keeper_of(route)).all(|keeper| keeper.id() == link.id());
        if has_key && link.keeps_keys() {
            None
        } else if link.must_have_no_clients() {
            Some(Reason::Job)
        } else if route.is_some_and(|route| self.is_divided(key, route)) {
            Some(Reason::Divided)
        } else {
            let mut routes = route.iter().copied().chain(owned.routes());
            (!link.is_open() || routes.any(|route| peers.is_elsewhere(route, link))).then_some(Reason::Displaced)
        }
    }

    fn perform(&mut self, key: ConnKey, action: Action) {
        match action {
            Action::Wait => {}
            Action::Release(timeout) => self.gateway.workers_mut().connections.release(key, timeout, false, self.now),
            Action::Redirect => self.redirect(key),
            Action::Hold => self.hold(key),
            Action::ReportHeld => self.gateway.workers_mut().connections.origins_mut().note_held(key),
            Action::TryAnother if self.note_refusal(key) => self.redirect(key),
            Action::TryAnother | Action::TimeOut => self.fail(key, WorkerMove::Timeout),
            Action::CloseGracefully => close_gracefully(self.gateway, key, CloseReason::Rebalanced, self.now),
            Action::Close => close(self.gateway, key, CloseReason::Rebalanced, self.now),
        }
    }

    pub(crate) fn handle_released(&mut self, key: ConnKey, kept: bool) {
        match self.gateway.workers().connections.moves().phase(key) {
            Some(Phase::Releasing) if kept => {
                self.gateway.workers_mut().balance.pause(self.now);
                self.gateway.workers_mut().connections.origins_mut().complete(key);
                self.release_input(key);
            }
            Some(Phase::Releasing) => self.hold(key),
            _ => {}
        }
    }

    fn hold(&mut self, key: ConnKey) {
        cancel_all(self.gateway, key, self.now);
        self.gateway.workers_mut().connections.hold(key, self.now);
        if self.gateway.workers().connections.moves().offers(key) >= OFFERS_MAX {
            self.fail(key, WorkerMove::Timeout);
        }
    }

    pub(crate) fn fail(&mut self, key: ConnKey, result: WorkerMove) {
        if self.gateway.workers().connections.moves().is_for_key(key) {
            let result = if result == WorkerMove::Refused { KeyMove::Refused } else { KeyMove::Failed };
            key_moves::note_failure(self.gateway, key, result, self.now);
        } else {
            self.gateway.env().context.metrics.worker_moves.of(result).inc();
            warn_limited!(reason = result.description(), "closing a connection that could not be resumed");
            let cause = Cause::new(CauseClass::Continuity, "move_failed", result.description());
            self.gateway.clients_mut().explain(key, cause);
        }
        let worker = self.gateway.workers().connections.get(key).map(|owned| owned.link.hello());
        if result == WorkerMove::Refused && !worker.is_some_and(|hello| hello.recover) {
            // Without `recover`, a recovered socket skips the middleware by default, so the client would be let in again.
            for socket in self.gateway.clients().sockets_of(key) {
                Tracker::new(self.gateway, self.now).void(&socket);
            }
        }
        close(self.gateway, key, CloseReason::Rebalanced, self.now);
    }
}

/// Arriving at the new worker.
impl<G: Host> Mover<'_, G> {
    /// Offers held connections to the workers that can take them.
    pub(crate) fn place_held(&mut self) {
        if self.gateway.workers().connections.moves().count(Phase::Held) == 0 {
            return;
        }
        let links = self.gateway.workers().peers.running();
        let (can_resume, mut waiting) = (placement::successor(&links, None).is_some(), Vec::new());
        let routes = self.gateway.env().settings.config.workers.has_keys()
            && links.iter().any(|link| link.is_open() && link.is_serving());
        while (can_resume || routes)
            && self.gateway.workers().connections.moves().arriving() < RESTORING_MAX
            && let Some(key) = self.gateway.workers_mut().connections.moves_mut().next_held()
        {
            waiting.extend(self.place(key, &links).is_none().then_some(key));
        }
        self.gateway.workers_mut().connections.moves_mut().requeue(waiting);
    }

    /// Returns `None` if the connection has to stay held.
    fn place(&mut self, key: ConnKey, links: &[Arc<Link>]) -> Option<()> {
        let (connections, peers) = (&self.gateway.workers().connections, &self.gateway.workers().peers);
        let (Owned { link: from, route, reserved, .. }, plan) =
            connections.get(key).zip(connections.moves().plan(key))?;
        let (route, sockets) = (*route, self.gateway.clients().sockets_of(key));
        let keeper =
            links.iter().find(|link| plan.keeper.is_some_and(|it| it.link == link.id()) && link.takes_clients());
        let mode = plan.keeper.filter(|_| keeper.is_some()).map(Candidate::mode);
        // A connection without sockets is routed by the CONNECT that it has sent.
        let first = reserved.first().filter(|_| sockets.is_empty()).cloned();
        let link = match route {
            Some(route) => keeper.or_else(|| peers.worker_for(route)),
            None if plan.balance.is_none() && plan.refused_by.is_empty() => placement::successor(links, Some(from)),
            None => placement::planned(links, plan),
        };
        let keys: Vec<(RouteKey, &str)> = if peers.routes_by_namespace() {
            sockets
                .iter()
                .chain(&first)
                .map(|socket| (RouteKey::of(socket.namespace.as_bytes()), &*socket.namespace))
                .collect()
        } else {
            route.map(|route| (route, "")).into_iter().collect()
        };
        match &link.cloned() {
            None if !plan.refused_by.is_empty() => self.fail(key, WorkerMove::Refused),
            None => return None,
            Some(link) if link.is_silent() || link.is_congested() => return None,
            Some(link) if !sockets.is_empty() && !link.hello().resume && plan.for_key.is_none() => {
                self.fail(key, WorkerMove::Timeout);
            }
            Some(_) if route.is_some_and(|route| self.is_divided(key, route)) => {
                close(self.gateway, key, CloseReason::Rebalanced, self.now);
            }
            Some(link) => {
                let connections = &mut self.gateway.workers_mut().connections;
                connections.assign(key, link, self.now);
                if keys.is_empty() {
                    self.open(key);
                } else {
                    connections.claim(key, &keys, Deferred::Move, self.now);
                    if let Some((conn, mode)) = connections.get(key).map(|owned| owned.id).zip(mode) {
                        connections.claims_mut().set_mode(conn, mode);
                    }
                }
            }
        }
        Some(())
    }

    /// Sends the handshake of a moving connection to its new worker.
    pub(crate) fn open(&mut self, key: ConnKey) {
        let Some(client) = self.gateway.clients().get(key) else { return };
        let (polls, has_sockets, connections) =
            (client.polls(), !client.sockets.is_empty(), &mut self.gateway.workers_mut().connections);
        let Some(saved) = connections.saved_mut(key) else { return };
        let request = saved.handshake(polls, has_sockets);
        connections.notify(key, |conn| Event::Open(conn, &request));
        connections.moves_mut().restart(key, self.now);
    }

    /// Records that the new worker has refused the connection, and returns whether another worker can be tried.
    fn note_refusal(&mut self, key: ConnKey) -> bool {
        let (links, connections) =
            (self.gateway.workers().peers.running(), &mut self.gateway.workers_mut().connections);
        connections.get(key).inspect(|owned| owned.link.admissions().note_refused_move());
        let link = connections.get(key).filter(|owned| owned.route.is_none()).map(|owned| owned.link.id());
        let Some((link, plan)) = link.zip(connections.moves_mut().plan_mut(key)) else { return false };
        if !plan.refused_by.contains(&link) {
            plan.refused_by.push(link);
        }
        plan.refused_by.len() < REFUSALS_MAX && placement::planned(&links, plan).is_some()
    }

    /// Handles a CONNECT_ERROR for a socket that was to be resumed.
    pub(crate) fn handle_refused_socket(&mut self, key: ConnKey, namespace: &str) {
        if self.gateway.workers().connections.moves().phase(key) != Some(Phase::Restoring) || !self.note_refusal(key) {
            self.fail(key, WorkerMove::Refused);
        } else if self.gateway.workers_mut().connections.moves_mut().note_refused(key, namespace) {
            self.complete(key);
        }
    }

    /// Handles the new worker's decision about the handshake.
    pub(crate) fn handle_verdict(&mut self, key: ConnKey, link: &Link, verdict: &Verdict) {
        match verdict {
            _ if self.gateway.workers().connections.moves().phase(key) != Some(Phase::Offered) => {}
            Verdict::Accept(_) => self.restore(key),
            Verdict::Refuse { .. } if !link.is_open() || self.note_refusal(key) => self.hold(key),
            Verdict::Refuse { .. } => {
                self.gateway.workers_mut().connections.hold(key, self.now);
                self.fail(key, WorkerMove::Refused);
            }
        }
    }

    fn restore(&mut self, key: ConnKey) {
        self.gateway.workers_mut().connections.moves_mut().set(key, Phase::Restoring, self.now);
        key_moves::send_left_behind(self.gateway, key);
        let sockets = self.gateway.clients().sockets_of(key);
        for socket in &sockets {
            let rooms = rooms_of(self.gateway, socket);
            // The socket leaves the other rooms at its admission, as if the new worker's middleware had left them.
            let carried = key_moves::carried_rooms(self.gateway, socket, &rooms);
            let connections = &mut self.gateway.workers_mut().connections;
            let saved = connections.saved_mut(key).and_then(|saved| saved.restore(socket));
            let Some((connect, state)) = saved.filter(|(_, state)| !state.is_empty()) else {
                return self.fail(key, WorkerMove::Unsaved);
            };
            let (namespace, connect) = (&socket.namespace, &connect.encode());
            let restore =
                Restore { namespace, socket: &socket.socket, claim: 0, rooms: &carried, state: &state, connect };
            connections.notify(key, |conn| Event::Restore(conn, &restore));
            connections.moves_mut().offer(key, namespace.clone(), rooms);
        }
        key_moves::note_restored(self.gateway, key);
        if sockets.is_empty() {
            self.complete(key);
        }
    }

    pub(crate) fn handle_resumed(&mut self, key: ConnKey, namespace: &str) {
        if self.gateway.workers_mut().connections.moves_mut().note_resumed(key, namespace) {
            self.complete(key);
        }
    }

    fn complete(&mut self, key: ConnKey) {
        let connections = &mut self.gateway.workers_mut().connections;
        let Some((owned, plan)) = connections.get(key).zip(connections.moves().plan(key)) else { return };
        if plan.refused_by.contains(&owned.link.id()) {
            return if connections.moves().has_admitted(key) {
                connections.release(key, RELEASE_TIME_MIN, false, self.now);
            } else {
                self.redirect(key);
            };
        }
        let balanced_to = plan.balance.map(|(_, to)| to).filter(|to| *to == owned.link.id());
        let link = owned.link.clone();
        let is_for_key = plan.for_key.is_some();
        connections.origins_mut().complete(key);
        self.gateway.tracer().moved(key, &link.hello().name, is_for_key);
        if let Some(link) = balanced_to {
            self.gateway.workers_mut().balance.note_moved_to(link);
        }
        let metrics = &self.gateway.env().context.metrics;
        if is_for_key {
            metrics.worker_key_moves.of(KeyMove::Moved).inc();
        } else {
            metrics.worker_moves.of(WorkerMove::Resumed).inc();
        }
        let Some(owned) = self.gateway.workers_mut().connections.get_mut(key) else { return };
        for socket in std::mem::take(&mut owned.reserved) {
            let connections = &mut self.gateway.workers_mut().connections;
            if let Some((connect, _)) = connections.saved_mut(key).and_then(|saved| saved.restore(&socket)) {
                connections.forget_socket(&socket);
                self.gateway.handle_packet(key, connect, self.now);
            }
        }
        let connections = &mut self.gateway.workers_mut().connections;
        if !connections.awaits_keys(key) {
            connections.get_mut(key).into_iter().for_each(Owned::settle);
        }
        self.release_input(key);
    }

    fn release_input(&mut self, key: ConnKey) {
        self.gateway.workers_mut().connections.moves_mut().end(key);
        // The worker may have begun to stop during the move.
        self.evacuate(key);
        self.gateway.resume_input(key, self.now);
    }
}

/// Timeouts.
impl<G: Host> Mover<'_, G> {
    pub(crate) fn handle_timeout(&mut self) {
        let (links, timeout) =
            (self.gateway.workers().peers.running(), self.gateway.env().settings.config.workers.resume_timeout);
        let successors = placement::successors(&links);
        for (key, waiting) in self.gateway.workers().connections.waiting().collect::<Vec<_>>() {
            self.perform(key, waiting.action(successors, timeout, self.now));
        }
        self.gateway.workers_mut().connections.origins_mut().expire(self.now);
    }
}

/// Assigns a new session to the worker that accepted its handshake. Returns false if it has to be closed at once.
pub(crate) fn attach(gateway: &mut impl Host, conn: ConnId, key: ConnKey, now: Instant) -> bool {
    let stays = gateway.handshakes().attach(conn, key);
    if stays {
        Mover::new(gateway, now).evacuate(key);
    }
    stays
}

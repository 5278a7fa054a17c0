//! The steps of a connection's move from one worker to another.
//!
//! Invariant: every move ends. If the connection cannot be resumed, its transport is closed without an error packet,
//! so that its client reconnects.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::engine::session::CloseReason;

use super::{
    admission::rooms_of,
    cancellation::cancel_all,
    closing::{close, close_gracefully},
    connections::{Deferred, Owned},
    host::MoveHost,
    resume::{Phase, placement},
    tracker::Tracker,
};
use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    metrics::WorkerMove,
    worker::{
        ConnId,
        command::Verdict,
        event::{Event, Restore},
        link::{Link, LinkId},
        route::RouteKey,
    },
};

/// The most connections that a shard has with their new workers' middleware, which usually queries a database.
const RESTORING_MAX: usize = 256;
/// A connection that has outlived this many workers within one move may be what ends them.
const OFFERS_MAX: u32 = 5;
/// The least time that the handlers of a stopping worker get to finish.
const RELEASE_TIME_MIN: Duration = Duration::from_secs(1);
/// How long a connection is held while a worker without `resume` could serve its client after a reconnect.
const HOLD_BESIDE_OTHERS: Duration = Duration::from_secs(5);
/// The most workers that may refuse a connection within one move.
const REFUSALS_MAX: usize = 3;

/// A view for moving connections.
pub(crate) struct Mover<'a, G> {
    gateway: &'a mut G,
    now: Instant,
}

/// Leaving the old worker.
impl<'a, G: MoveHost> Mover<'a, G> {
    pub(crate) fn new(gateway: &'a mut G, now: Instant) -> Mover<'a, G> {
        Mover { gateway, now }
    }

    /// Moves or closes the connections whose worker goes on running but must not have them.
    /// The keys that hash to a worker in `returned` are placed again, even if they could stay.
    pub(crate) fn reroute(&mut self, returned: &[LinkId]) {
        let (connections, peers) = (self.gateway.connections(), self.gateway.peers());
        if self.gateway.env().settings.config.workers.route_by.is_none()
            && peers.links().all(|link| link.is_serving() || link.connections() == 0)
        {
            return;
        }
        let is_running = |key: &ConnKey| connections.get(*key).is_some_and(|owned| owned.link.is_open());
        let keys: Vec<ConnKey> = connections.keys().filter(is_running).collect();
        for key in keys {
            let route = self.gateway.connections().get(key).and_then(|owned| owned.route);
            let worker = route.and_then(|route| self.gateway.peers().worker_for(route));
            self.evacuate_unless(key, !worker.is_some_and(|link| returned.contains(&link.id())));
        }
    }

    /// Takes a connection that is waiting for its key to the worker that keeps it, if there is one.
    pub(super) fn divert(&mut self, key: ConnKey, keeper: Option<LinkId>) {
        self.redirect(key);
        if let Some(plan) = self.gateway.connections_mut().moves_mut().plan_mut(key) {
            plan.keeper = keeper;
        }
    }

    /// Takes a connection from a worker that has none of its sockets.
    pub(crate) fn redirect(&mut self, key: ConnKey) {
        self.gateway.connections().notify(key, |conn| Event::Closed(conn, "transport close"));
        self.hold(key);
    }

    /// Whether a connection has, or has had, namespaces that belong to different workers.
    fn is_split(&self, key: ConnKey, route: RouteKey) -> bool {
        let (connections, peers) = (self.gateway.connections(), self.gateway.peers());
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
        self.evacuate_unless(key, true);
    }

    /// As `evacuate`. If `may_stay`, a running worker that has the connection's key keeps it.
    fn evacuate_unless(&mut self, key: ConnKey, may_stay: bool) {
        let (connections, peers) = (self.gateway.connections(), self.gateway.peers());
        let Some(Owned { link, route, saved, ending, .. }) = connections.get(key) else { return };
        let has_sockets = self.gateway.clients().get(key).is_some_and(|connection| !connection.sockets.is_empty());
        let has_key = !connections.awaits_keys(key) || (has_sockets && !connections.is_moving(key));
        if may_stay && has_key && self.gateway.stickiness().applies_to(link) {
            return;
        }
        let must_close = !link.is_serving() || route.is_some_and(|route| self.is_split(key, route));
        if !must_close && link.is_open() && !route.is_some_and(|route| peers.is_elsewhere(route, link)) {
            return;
        }
        let is_gone = !peers.is_linked(link.id()) && !self.gateway.order().has_waiting(link.id());
        if connections.parks_after(key).is_some() {
            if is_gone {
                close(self.gateway, key, CloseReason::Rebalanced, self.now);
            }
        } else if !link.is_serving() || (must_close && (is_gone || connections.is_moving(key))) {
            close(self.gateway, key, CloseReason::Rebalanced, self.now);
        } else if must_close || saved.is_none() || !(link.hello().resume || connections.is_moving(key)) {
            // Its worker has not received its first CONNECT yet, so it can change workers without `resume`.
            if !must_close && saved.is_some() && !has_key && ending.is_none() {
                return self.redirect(key);
            }
            close_gracefully(self.gateway, key, CloseReason::Rebalanced, self.now);
        } else if is_gone {
            self.hold(key);
        } else if connections.moves().phase(key) == Some(Phase::Offered) && connections.awaits_keys(key) {
            self.redirect(key);
        } else if !connections.is_moving(key) && ending.is_none() {
            let left = peers.stop_by(link.id()).map(|by| by.saturating_duration_since(self.now));
            let timeout = left.unwrap_or_default().max(RELEASE_TIME_MIN);
            self.gateway.connections_mut().release(key, timeout, false, self.now);
        }
    }

    pub(crate) fn handle_released(&mut self, key: ConnKey, kept: bool) {
        match self.gateway.connections().moves().phase(key) {
            Some(Phase::Releasing) if kept => {
                self.gateway.balance().pause(self.now);
                self.gateway.connections_mut().origins_mut().complete(key);
                self.release_input(key);
            }
            Some(Phase::Releasing) => self.hold(key),
            _ => {}
        }
    }

    fn hold(&mut self, key: ConnKey) {
        cancel_all(self.gateway, key, self.now);
        self.gateway.connections_mut().hold(key, self.now);
        if self.gateway.connections().moves().offers(key) >= OFFERS_MAX {
            self.fail(key, WorkerMove::Timeout);
        }
    }

    pub(crate) fn fail(&mut self, key: ConnKey, result: WorkerMove) {
        self.gateway.env().context.metrics.worker_moves.of(result).inc();
        warn_limited!(reason = result.description(), "closing a connection that could not be resumed");
        let worker = self.gateway.connections().get(key).map(|owned| owned.link.hello());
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
impl<G: MoveHost> Mover<'_, G> {
    /// Offers held connections to the workers that can take them.
    pub(crate) fn place_held(&mut self) {
        if self.gateway.connections().moves().count(Phase::Held) == 0 {
            return;
        }
        let links = self.gateway.peers().running();
        let (can_resume, mut waiting) = (placement::successor(&links, None).is_some(), Vec::new());
        let routes = self.gateway.env().settings.config.workers.route_by.is_some()
            && links.iter().any(|link| link.is_open() && link.is_serving());
        while (can_resume || routes)
            && self.gateway.connections().moves().arriving() < RESTORING_MAX
            && let Some(key) = self.gateway.connections_mut().moves_mut().next_held()
        {
            waiting.extend(self.place(key, &links).is_none().then_some(key));
        }
        self.gateway.connections_mut().moves_mut().requeue(waiting);
    }

    /// Returns `None` if the connection has to stay held.
    fn place(&mut self, key: ConnKey, links: &[Arc<Link>]) -> Option<()> {
        let (connections, peers) = (self.gateway.connections(), self.gateway.peers());
        let (Owned { link: from, route, reserved, .. }, plan) =
            connections.get(key).zip(connections.moves().plan(key))?;
        let (route, sockets) = (*route, self.gateway.clients().sockets_of(key));
        let keeper = links.iter().find(|link| plan.keeper == Some(link.id()) && link.takes_clients());
        // A connection without sockets is routed by the CONNECT that it has sent.
        let first = reserved.first().filter(|_| sockets.is_empty()).cloned();
        let link = match route {
            Some(route) => keeper.or_else(|| route.worker(links.iter())),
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
        match link {
            None if !plan.refused_by.is_empty() => self.fail(key, WorkerMove::Refused),
            None => return None,
            Some(link) if link.is_silent() || link.is_congested() => return None,
            Some(link) if !sockets.is_empty() && !link.hello().resume => self.fail(key, WorkerMove::Timeout),
            Some(_) if route.is_some_and(|route| self.is_split(key, route)) => {
                close(self.gateway, key, CloseReason::Rebalanced, self.now);
            }
            Some(link) => {
                let connections = self.gateway.connections_mut();
                connections.assign(key, link, self.now);
                if keys.is_empty() {
                    self.open(key);
                } else {
                    connections.claim(key, &keys, Deferred::Move, self.now);
                    if let Some(conn) = keeper.and(connections.get(key)).map(|owned| owned.id) {
                        connections.claims_mut().only_join(conn);
                    }
                }
            }
        }
        Some(())
    }

    /// Sends the handshake of a moving connection to its new worker.
    pub(super) fn open(&mut self, key: ConnKey) {
        let Some(client) = self.gateway.clients().get(key) else { return };
        let (polls, has_sockets, connections) =
            (client.polls(), !client.sockets.is_empty(), self.gateway.connections_mut());
        let Some(saved) = connections.saved_mut(key) else { return };
        let request = saved.handshake(polls, has_sockets);
        connections.notify(key, |conn| Event::Open(conn, &request));
        connections.moves_mut().restart(key, self.now);
    }

    /// Records that the new worker has refused the connection, and returns whether another worker can be tried.
    fn note_refusal(&mut self, key: ConnKey) -> bool {
        let (links, connections) = (self.gateway.peers().running(), self.gateway.connections_mut());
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
        if self.gateway.connections().moves().phase(key) != Some(Phase::Restoring) || !self.note_refusal(key) {
            self.fail(key, WorkerMove::Refused);
        } else if self.gateway.connections_mut().moves_mut().note_refused(key, namespace) {
            self.complete(key);
        }
    }

    /// Handles the new worker's decision about the handshake.
    pub(crate) fn handle_verdict(&mut self, key: ConnKey, link: &Link, verdict: &Verdict) {
        match verdict {
            _ if self.gateway.connections().moves().phase(key) != Some(Phase::Offered) => {}
            Verdict::Accept(_) => self.restore(key),
            Verdict::Refuse { .. } if !link.is_open() || self.note_refusal(key) => self.hold(key),
            Verdict::Refuse { .. } => {
                self.gateway.connections_mut().hold(key, self.now);
                self.fail(key, WorkerMove::Refused);
            }
        }
    }

    fn restore(&mut self, key: ConnKey) {
        self.gateway.connections_mut().moves_mut().set(key, Phase::Restoring, self.now);
        let sockets = self.gateway.clients().sockets_of(key);
        for socket in &sockets {
            let rooms = rooms_of(self.gateway, socket);
            let connections = self.gateway.connections_mut();
            let saved = connections.saved_mut(key).and_then(|saved| saved.restore(socket));
            let Some((connect, state)) = saved.filter(|(_, state)| !state.is_empty()) else {
                return self.fail(key, WorkerMove::Unsaved);
            };
            let (namespace, connect) = (&socket.namespace, &connect.encode());
            let restore =
                Restore { namespace, socket: &socket.socket, claim: 0, rooms: &rooms, state: &state, connect };
            connections.notify(key, |conn| Event::Restore(conn, &restore));
            connections.moves_mut().offer(key, namespace.clone(), rooms);
        }
        if sockets.is_empty() {
            self.complete(key);
        }
    }

    pub(crate) fn handle_resumed(&mut self, key: ConnKey, namespace: &str) {
        if self.gateway.connections_mut().moves_mut().note_resumed(key, namespace) {
            self.complete(key);
        }
    }

    fn complete(&mut self, key: ConnKey) {
        let connections = self.gateway.connections_mut();
        let Some((owned, plan)) = connections.get(key).zip(connections.moves().plan(key)) else { return };
        if plan.refused_by.contains(&owned.link.id()) {
            return if connections.moves().has_admitted(key) {
                connections.release(key, RELEASE_TIME_MIN, false, self.now);
            } else {
                self.redirect(key);
            };
        }
        let balanced_to = plan.balance.map(|(_, to)| to).filter(|to| *to == owned.link.id());
        connections.origins_mut().complete(key);
        if let Some(link) = balanced_to {
            self.gateway.balance().note_moved_to(link);
        }
        self.gateway.env().context.metrics.worker_moves.of(WorkerMove::Resumed).inc();
        let Some(owned) = self.gateway.connections_mut().get_mut(key) else { return };
        for socket in std::mem::take(&mut owned.reserved) {
            let connections = self.gateway.connections_mut();
            if let Some((connect, _)) = connections.saved_mut(key).and_then(|saved| saved.restore(&socket)) {
                connections.forget_socket(&socket);
                self.gateway.handle_packet(key, connect, self.now);
            }
        }
        let connections = self.gateway.connections_mut();
        if !connections.awaits_keys(key) {
            connections.get_mut(key).into_iter().for_each(Owned::settle);
        }
        self.release_input(key);
    }

    fn release_input(&mut self, key: ConnKey) {
        self.gateway.connections_mut().moves_mut().end(key);
        // The worker may have begun to stop during the move.
        self.evacuate(key);
        self.gateway.resume_input(key, self.now);
        self.gateway.arm_timer(key);
    }
}

/// Timeouts.
impl<G: MoveHost> Mover<'_, G> {
    pub(crate) fn handle_timeout(&mut self) {
        let (links, timeout) =
            (self.gateway.peers().running(), self.gateway.env().settings.config.workers.resume_timeout);
        let has_successor = placement::successor(&links, None).is_some();
        let mut open = links.iter().filter(|link| link.is_open() && link.is_serving()).peekable();
        let hold = if open.peek().is_some() && open.all(|link| !link.hello().resume) {
            timeout.min(HOLD_BESIDE_OTHERS)
        } else {
            timeout
        };
        for (key, phase, since) in self.gateway.connections().moves().iter().collect::<Vec<_>>() {
            let connections = self.gateway.connections();
            let is_silent = || connections.get(key).is_some_and(|owned| owned.link.is_silent());
            match phase {
                Phase::Held if !has_successor && since + hold <= self.now => self.fail(key, WorkerMove::Timeout),
                Phase::Held if !has_successor => self.gateway.connections_mut().origins_mut().note_held(key),
                Phase::Offered if has_successor && is_silent() => self.redirect(key),
                // That wait has a limit of its own.
                Phase::Offered if connections.awaits_keys(key) => {}
                Phase::Offered | Phase::Restoring if since + timeout <= self.now && !is_silent() => {
                    let moves = connections.moves();
                    let is_optional = moves.plan(key).is_some_and(|plan| plan.balance.is_some());
                    if is_optional && !moves.has_admitted(key) && self.note_refusal(key) {
                        self.redirect(key);
                    } else {
                        self.fail(key, WorkerMove::Timeout);
                    }
                }
                // The link of a worker that stays silent ends, and the move then starts again.
                Phase::Releasing | Phase::Held | Phase::Offered | Phase::Restoring => {}
            }
        }
        self.gateway.connections_mut().origins_mut().expire(self.now);
    }
}

/// Assigns a new session to the worker that accepted its handshake. Returns false if it has to be closed at once.
pub(crate) fn attach(gateway: &mut impl MoveHost, conn: ConnId, key: ConnKey, now: Instant) -> bool {
    let stays = gateway.handshakes().attach(conn, key);
    if stays {
        Mover::new(gateway, now).evacuate(key);
    }
    stays
}

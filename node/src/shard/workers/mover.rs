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
    Workers,
    admission::rooms_of,
    closing::{close, close_gracefully},
    connections::Owned,
    host::{Host, Parts},
    restorer::Restorer,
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
        link::Link,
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
/// The load is evened out when no worker has come or gone for this long.
const REBALANCE_DELAY: Duration = Duration::from_secs(5);
/// The most connections that a shard moves at a time for that, and how long each may wait for its handlers.
const REBALANCE_BATCH: usize = 16;
const REBALANCE_RELEASE_TIME: Duration = Duration::from_millis(100);
/// The pause after a worker has kept a connection, whose input was held in vain.
const REBALANCE_PAUSE: Duration = Duration::from_secs(1);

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
        let Workers { connections, peers, .. } = self.gateway.workers();
        if self.gateway.env().settings.config.workers.route_by.is_none()
            && peers.values().all(|peer| peer.link.is_serving() || peer.link.connections() == 0)
        {
            return;
        }
        let is_running = |key: &ConnKey| connections.get(*key).is_some_and(|owned| owned.link.is_open());
        let keys: Vec<ConnKey> = connections.keys().filter(is_running).collect();
        keys.into_iter().for_each(|key| self.evacuate(key));
    }

    /// Moves a connection that has no socket yet to the worker of its key.
    pub(crate) fn redirect(&mut self, key: ConnKey) {
        self.gateway.workers().connections.notify(key, |conn| Event::Closed(conn, "transport close"));
        self.hold(key);
    }

    /// Whether a connection has namespaces that belong to different workers.
    fn is_split(&self, key: ConnKey, route: RouteKey) -> bool {
        let workers = self.gateway.workers();
        workers.routes_by_namespace
            && workers.worker_for(route).is_some_and(|link| {
                let sockets = self.gateway.clients().sockets_of(key);
                sockets.iter().any(|it| workers.is_elsewhere(RouteKey::of(it.namespace.as_bytes()), link))
            })
    }

    /// Moves or closes a connection if its worker stops, is gone, or is not the right one for it.
    pub(crate) fn evacuate(&mut self, key: ConnKey) {
        let workers = self.gateway.workers();
        let Some(Owned { link, route, saved, ending, .. }) = workers.connections.get(key) else { return };
        let must_close = !link.is_serving() || route.is_some_and(|route| self.is_split(key, route));
        if !must_close && link.is_open() && !route.is_some_and(|route| workers.is_elsewhere(route, link)) {
            return;
        }
        let peer = workers.peers.get(&link.id());
        let is_gone = peer.is_none_or(|peer| peer.unlinked_at.is_some() && peer.scheduler.is_empty());
        if workers.connections.parks_after(key).is_some() {
            if is_gone {
                close(self.gateway, key, CloseReason::Rebalanced, self.now);
            }
        } else if !link.is_serving() {
            close(self.gateway, key, CloseReason::Rebalanced, self.now);
        } else if must_close || saved.is_none() || !(link.hello().resume || workers.connections.is_moving(key)) {
            close_gracefully(self.gateway, key, CloseReason::Rebalanced, self.now);
        } else if is_gone {
            self.hold(key);
        } else if !workers.connections.is_moving(key) && ending.is_none() {
            let left = peer.and_then(|peer| peer.stop_by).map(|by| by.saturating_duration_since(self.now));
            self.release(key, left.unwrap_or_default().max(RELEASE_TIME_MIN), false);
        }
    }

    fn release(&mut self, key: ConnKey, timeout: Duration, optional: bool) {
        let connections = &mut self.gateway.parts().workers.connections;
        connections.notify(key, |conn| Event::Release { conn, timeout, optional });
        connections.moves_mut().set(key, Phase::Releasing, self.now);
    }

    pub(crate) fn handle_released(&mut self, key: ConnKey, kept: bool) {
        match self.gateway.workers().connections.moves().phase(key) {
            Some(Phase::Releasing) if kept => {
                self.gateway.parts().workers.rebalance_at =
                    self.gateway.workers().rebalance_at.max(Some(self.now + REBALANCE_PAUSE));
                self.release_input(key);
            }
            Some(Phase::Releasing) => self.hold(key),
            _ => {}
        }
    }

    fn hold(&mut self, key: ConnKey) {
        Restorer::new(self.gateway, self.now).cancel_all(key);
        self.gateway.parts().workers.connections.hold(key, self.now);
        if self.gateway.workers().connections.moves().offers(key) >= OFFERS_MAX {
            self.fail(key, WorkerMove::Timeout);
        }
    }

    pub(crate) fn fail(&mut self, key: ConnKey, result: WorkerMove) {
        self.gateway.env().context.metrics.worker_moves.of(result).inc();
        warn_limited!(reason = result.description(), "closing a connection that could not be resumed");
        if result == WorkerMove::Refused {
            // A recovered socket skips the middleware by default, so the client would be let in again.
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
        let links = self.links();
        let (can_resume, mut waiting) = (placement::successor(&links, None).is_some(), Vec::new());
        let routes = self.gateway.env().settings.config.workers.route_by.is_some()
            && links.iter().any(|link| link.is_open() && link.is_serving());
        while (can_resume || routes)
            && self.gateway.workers().connections.moves().arriving() < RESTORING_MAX
            && let Some(key) = self.gateway.parts().workers.connections.moves_mut().next_held()
        {
            waiting.extend(self.place(key, &links).is_none().then_some(key));
        }
        self.gateway.parts().workers.connections.moves_mut().requeue(waiting);
    }

    /// Returns `None` if the connection has to stay held.
    fn place(&mut self, key: ConnKey, links: &[Arc<Link>]) -> Option<()> {
        let (Owned { link: from, route, saved, .. }, client) =
            self.gateway.workers().connections.get(key).zip(self.gateway.clients().get(key))?;
        let link = route.and_then(|it| it.worker(links.iter())).or_else(|| placement::successor(links, Some(from)))?;
        if link.is_silent() || link.is_congested() {
            return None;
        }
        let has_sockets = !client.sockets.is_empty();
        if has_sockets && !link.hello().resume {
            self.fail(key, WorkerMove::Timeout);
        } else {
            let request = saved.as_ref()?.handshake(client.polls(), has_sockets);
            self.gateway.parts().workers.connections.assign(key, link, &request, self.now);
        }
        Some(())
    }

    /// Handles the new worker's decision about the handshake.
    pub(crate) fn handle_verdict(&mut self, key: ConnKey, link: &Link, verdict: &Verdict) {
        let connections = &mut self.gateway.parts().workers.connections;
        match verdict {
            _ if connections.moves().phase(key) != Some(Phase::Offered) => {}
            Verdict::Accept(_) => self.restore(key),
            Verdict::Refuse { .. } if !link.is_open() => self.hold(key),
            Verdict::Refuse { .. } => {
                connections.hold(key, self.now);
                self.fail(key, WorkerMove::Refused);
            }
        }
    }

    fn restore(&mut self, key: ConnKey) {
        self.gateway.parts().workers.connections.moves_mut().set(key, Phase::Restoring, self.now);
        let sockets = self.gateway.clients().sockets_of(key);
        for socket in &sockets {
            let rooms = rooms_of(self.gateway, socket);
            let connections = &mut self.gateway.parts().workers.connections;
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
        if self.gateway.parts().workers.connections.moves_mut().note_resumed(key, namespace) {
            self.complete(key);
        }
    }

    fn complete(&mut self, key: ConnKey) {
        self.gateway.env().context.metrics.worker_moves.of(WorkerMove::Resumed).inc();
        let Some(owned) = self.gateway.parts().workers.connections.get_mut(key) else { return };
        for socket in std::mem::take(&mut owned.reserved) {
            let connections = &mut self.gateway.parts().workers.connections;
            if let Some((connect, _)) = connections.saved_mut(key).and_then(|saved| saved.restore(&socket)) {
                connections.forget_socket(&socket);
                self.gateway.handle_packet(key, connect, self.now);
            }
        }
        if let Some(owned) = self.gateway.parts().workers.connections.get_mut(key) {
            owned.settle();
        }
        self.release_input(key);
    }

    fn release_input(&mut self, key: ConnKey) {
        self.gateway.parts().workers.connections.moves_mut().end(key);
        // The worker may have begun to stop during the move.
        self.evacuate(key);
        self.gateway.resume_input(key, self.now);
        let Parts { clients, env, .. } = self.gateway.parts();
        clients.arm_timer(env, key);
    }
}

/// Timeouts and rebalancing.
impl<G: Host> Mover<'_, G> {
    /// Schedules a comparison of the workers' loads, because one has come or gone.
    pub(crate) fn note_workers_changed(&mut self) {
        self.gateway.parts().workers.rebalance_at = Some(self.now + REBALANCE_DELAY);
    }

    pub(crate) fn handle_timeout(&mut self) {
        let (links, timeout) = (self.links(), self.gateway.env().settings.config.workers.resume_timeout);
        let has_successor = placement::successor(&links, None).is_some();
        let mut open = links.iter().filter(|link| link.is_open() && link.is_serving()).peekable();
        let hold = if open.peek().is_some() && open.all(|link| !link.hello().resume) {
            timeout.min(HOLD_BESIDE_OTHERS)
        } else {
            timeout
        };
        for (key, phase, since) in self.gateway.workers().connections.moves().iter().collect::<Vec<_>>() {
            let connections = &self.gateway.workers().connections;
            let is_silent = || connections.get(key).is_some_and(|owned| owned.link.is_silent());
            match phase {
                Phase::Held if !has_successor && since + hold <= self.now => self.fail(key, WorkerMove::Timeout),
                Phase::Offered if has_successor && is_silent() => self.redirect(key),
                Phase::Offered | Phase::Restoring if since + timeout <= self.now && !is_silent() => {
                    self.fail(key, WorkerMove::Timeout);
                }
                // The link of a worker that stays silent ends, and the move then starts again.
                Phase::Releasing | Phase::Held | Phase::Offered | Phase::Restoring => {}
            }
        }
        self.rebalance(&links);
    }

    fn rebalance(&mut self, links: &[Arc<Link>]) {
        let Parts { workers, env, .. } = self.gateway.parts();
        if workers.connections.moves().len() > 0 || workers.rebalance_at.is_none_or(|at| self.now < at) {
            return;
        }
        let Some((link, surplus)) = placement::surplus(links) else {
            // A worker that is not ready yet, or is silent, may need its share later.
            workers.rebalance_at.take_if(|_| {
                links
                    .iter()
                    .all(|link| link.can_resume() || !link.hello().resume || !(link.is_serving() || link.is_starting()))
            });
            return;
        };
        let mut keys: Vec<ConnKey> = workers.connections.of_link(link.id()).collect();
        keys.retain(|key| workers.connections.get(*key).is_some_and(|it| it.route.is_none() && it.ending.is_none()));
        if keys.is_empty() {
            workers.rebalance_at = None;
        }
        // A worker keeps a busy connection, so each round starts elsewhere.
        let first = getrandom::u32().unwrap_or(0) as usize % keys.len().max(1);
        keys.rotate_left(first);
        keys.truncate((surplus / env.context.shards.len()).clamp(1, REBALANCE_BATCH));
        keys.into_iter().for_each(|key| self.release(key, REBALANCE_RELEASE_TIME, true));
    }

    fn links(&self) -> Vec<Arc<Link>> {
        self.gateway.workers().peers.values().map(|peer| &peer.link).filter(|link| !link.has_ended()).cloned().collect()
    }
}

/// Assigns a new session to the worker that accepted its handshake. Returns false if it has to be closed at once.
pub(crate) fn attach(gateway: &mut impl Host, conn: ConnId, key: ConnKey, now: Instant) -> bool {
    let stays = gateway.parts().workers.connections.attach(conn, key);
    if stays {
        Mover::new(gateway, now).evacuate(key);
    }
    stays
}

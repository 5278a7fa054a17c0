//! The steps of a connection's move from one worker to another.
//!
//! Invariant: every move ends. If the connection cannot be resumed, its transport is closed without an error packet,
//! so that its client reconnects.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::engine::session::CloseReason;

use super::{Phase, placement};
use crate::{
    metrics::WorkerMove,
    shard::gateway::{
        Gateway,
        workers::{
            admission::rooms_of,
            executor::{close, sockets_of},
            recovery::{Restorer, Tracker},
        },
    },
    util::{conn_key::ConnKey, log_limit::warn_limited},
    worker::{
        command::Verdict,
        event::{Event, Restore},
        link::Link,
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
pub(crate) struct Mover<'a> {
    gateway: &'a mut Gateway,
    now: Instant,
}

/// Leaving the old worker.
impl<'a> Mover<'a> {
    pub(crate) fn new(gateway: &'a mut Gateway, now: Instant) -> Mover<'a> {
        Mover { gateway, now }
    }

    /// Moves or closes a connection if its worker stops or is gone.
    pub(crate) fn evacuate(&mut self, key: ConnKey) {
        let workers = &self.gateway.workers;
        let Some(owned) = workers.connections.get(key).filter(|owned| !owned.link.is_open()) else { return };
        let peer = workers.peers.get(&owned.link.id());
        if owned.saved.is_none() {
            close(self.gateway, key, CloseReason::Rebalanced, self.now);
        } else if peer.is_none_or(|peer| peer.unlinked_at.is_some() && peer.scheduler.is_empty()) {
            self.hold(key);
        } else if !workers.connections.is_moving(key) {
            let left = peer.and_then(|peer| peer.stop_by).map(|by| by.saturating_duration_since(self.now));
            self.release(key, left.unwrap_or_default().max(RELEASE_TIME_MIN), false);
        }
    }

    fn release(&mut self, key: ConnKey, timeout: Duration, optional: bool) {
        let connections = &mut self.gateway.workers.connections;
        connections.notify(key, |conn| Event::Release { conn, timeout, optional });
        connections.moves_mut().set(key, Phase::Releasing, self.now);
    }

    pub(crate) fn handle_released(&mut self, key: ConnKey, kept: bool) {
        match self.gateway.workers.connections.moves().phase(key) {
            Some(Phase::Releasing) if kept => {
                self.gateway.workers.rebalance_at =
                    self.gateway.workers.rebalance_at.max(Some(self.now + REBALANCE_PAUSE));
                self.release_input(key);
            }
            Some(Phase::Releasing) => self.hold(key),
            _ => {}
        }
    }

    fn hold(&mut self, key: ConnKey) {
        Restorer::new(self.gateway, self.now).cancel_all(key);
        self.gateway.workers.connections.hold(key, self.now);
        if self.gateway.workers.connections.moves().offers(key) >= OFFERS_MAX {
            self.fail(key, WorkerMove::Timeout);
        }
    }

    pub(crate) fn fail(&mut self, key: ConnKey, result: WorkerMove) {
        self.gateway.env.context.metrics.worker_moves.of(result).inc();
        warn_limited!(reason = result.description(), "closing a connection that could not be resumed");
        if result == WorkerMove::Refused {
            // A recovered socket skips the middleware by default, so the client would be let in again.
            sockets_of(self.gateway, key).iter().for_each(|socket| Tracker::new(self.gateway, self.now).void(socket));
        }
        close(self.gateway, key, CloseReason::Rebalanced, self.now);
    }
}

/// Arriving at the new worker.
impl Mover<'_> {
    /// Offers held connections to the workers that can take them.
    pub(crate) fn place_held(&mut self) {
        if self.gateway.workers.connections.moves().count(Phase::Held) == 0 {
            return;
        }
        let links = self.links();
        let Gateway { workers, clients, .. } = &mut *self.gateway;
        let connections = &mut workers.connections;
        while connections.moves().count(Phase::Offered) + connections.moves().count(Phase::Restoring) < RESTORING_MAX
            && let Some(any) = placement::successor(&links, None)
            && let Some(key) = connections.moves_mut().next_held()
            && let Some(owned) = connections.get(key)
            && let Some(saved) = &owned.saved
        {
            let request = saved.handshake(clients.get(key).is_some_and(|connection| connection.polls()));
            let link = placement::successor(&links, Some(&owned.link)).unwrap_or(any);
            connections.assign(key, link, &request, self.now);
        }
    }

    /// Handles the new worker's decision about the handshake.
    pub(crate) fn handle_verdict(&mut self, key: ConnKey, link: &Link, verdict: &Verdict) {
        let connections = &mut self.gateway.workers.connections;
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
        self.gateway.workers.connections.moves_mut().set(key, Phase::Restoring, self.now);
        let sockets = sockets_of(self.gateway, key);
        for socket in &sockets {
            let rooms = rooms_of(self.gateway, socket);
            let connections = &mut self.gateway.workers.connections;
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
        if self.gateway.workers.connections.moves_mut().note_resumed(key, namespace) {
            self.complete(key);
        }
    }

    fn complete(&mut self, key: ConnKey) {
        self.gateway.env.context.metrics.worker_moves.of(WorkerMove::Resumed).inc();
        let Some(owned) = self.gateway.workers.connections.get_mut(key) else { return };
        for socket in std::mem::take(&mut owned.reserved) {
            let connections = &mut self.gateway.workers.connections;
            if let Some((connect, _)) = connections.saved_mut(key).and_then(|saved| saved.restore(&socket)) {
                connections.forget_socket(&socket);
                self.gateway.handle_packet(key, connect, self.now);
            }
        }
        self.release_input(key);
    }

    fn release_input(&mut self, key: ConnKey) {
        self.gateway.workers.connections.moves_mut().end(key);
        // The worker may have begun to stop during the move.
        self.evacuate(key);
        self.gateway.resume_input(key, self.now);
        self.gateway.clients.arm_timer(&self.gateway.env, key);
    }
}

/// Timeouts and rebalancing.
impl Mover<'_> {
    /// Schedules a comparison of the workers' loads, because one has come or gone.
    pub(crate) fn note_workers_changed(&mut self) {
        self.gateway.workers.rebalance_at = Some(self.now + REBALANCE_DELAY);
    }

    pub(crate) fn handle_timeout(&mut self) {
        let (links, timeout) = (self.links(), self.gateway.env.settings.extra.workers.resume_timeout);
        let has_successor = placement::successor(&links, None).is_some();
        let mut open = links.iter().filter(|link| link.is_open()).peekable();
        let hold = if open.peek().is_some() && open.all(|link| !link.hello().resume) {
            timeout.min(HOLD_BESIDE_OTHERS)
        } else {
            timeout
        };
        for (key, phase, since) in self.gateway.workers.connections.moves().iter().collect::<Vec<_>>() {
            let connections = &self.gateway.workers.connections;
            let is_silent = || connections.get(key).is_some_and(|owned| owned.link.is_silent());
            match phase {
                Phase::Held if !has_successor && since + hold <= self.now => self.fail(key, WorkerMove::Timeout),
                Phase::Offered if has_successor && is_silent() => {
                    connections.notify(key, |conn| Event::Closed(conn, "transport close"));
                    self.hold(key);
                }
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
        let Gateway { workers, env, .. } = &mut *self.gateway;
        if workers.connections.moves().len() > 0 || workers.rebalance_at.is_none_or(|at| self.now < at) {
            return;
        }
        let Some((link, surplus)) = placement::surplus(links) else {
            // A worker that is not ready yet, or is silent, may need its share later.
            workers.rebalance_at.take_if(|_| links.iter().all(|link| link.can_resume() || !link.hello().resume));
            return;
        };
        let mut keys: Vec<ConnKey> = workers.connections.of_link(link.id()).collect();
        // A worker keeps a busy connection, so each round starts elsewhere.
        let first = getrandom::u32().unwrap_or(0) as usize % keys.len().max(1);
        keys.rotate_left(first);
        keys.truncate((surplus / env.context.shards.len()).clamp(1, REBALANCE_BATCH));
        keys.into_iter().for_each(|key| self.release(key, REBALANCE_RELEASE_TIME, true));
    }

    fn links(&self) -> Vec<Arc<Link>> {
        self.gateway.workers.peers.values().map(|peer| &peer.link).filter(|link| !link.has_ended()).cloned().collect()
    }
}

//! Evens out the load after a worker was added.
//!
//! Invariant: a connection leaves its worker for balance only after the new one has accepted a copy of it in a trial.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    runtime::random,
    shard::{
        connection::Connection,
        workers::{
            clients::resume::{
                Trial,
                placement::{self, Surplus},
            },
            host::Host,
            sockets::admission::rooms_for,
        },
    },
    worker::{
        ConnId,
        event::{Event, Restore},
        link::{Link, LinkId},
        verdict::Verdict,
    },
};

/// The most connections that a shard moves at a time, and how long each may wait for its handlers.
const BATCH: usize = 16;
const RELEASE_TIME: Duration = Duration::from_millis(100);
/// A trial that takes longer counts as refused.
const TRIAL_TIME: Duration = Duration::from_secs(10);

/// A view for evening out the load.
pub(crate) struct Balancer<'a, G> {
    gateway: &'a mut G,
    now: Instant,
}

impl<'a, G: Host> Balancer<'a, G> {
    pub(crate) fn new(gateway: &'a mut G, now: Instant) -> Balancer<'a, G> {
        Balancer { gateway, now }
    }

    /// Schedules a comparison of the workers' loads, because one has come or gone.
    pub(crate) fn note_workers_changed(&mut self) {
        let links: Vec<LinkId> = self.gateway.workers().peers.links().map(|link| link.id()).collect();
        self.gateway.workers_mut().balance.note_workers_changed(|link| links.contains(&link), self.now);
    }

    pub(crate) fn handle_timeout(&mut self) {
        for conn in self.gateway.workers_mut().balance.overdue(self.now) {
            self.end_trial(conn, false);
        }
        if self.gateway.workers().connections.moves().len() > 0 || !self.gateway.workers_mut().balance.is_due(self.now)
        {
            return;
        }
        if self.gateway.env().context.reloads.will_linger() {
            return;
        }
        let (links, balance, now) =
            (self.gateway.workers().peers.running(), &mut self.gateway.workers_mut().balance, self.now);
        let may_receive = |link: &Link| balance.may_try(link.id(), now);
        let Some(Surplus { from, to, connections }) = placement::surplus(&links, may_receive) else {
            // A worker that is not ready yet, or is silent, may need its share later.
            let is_settled = |it: &Link| {
                it.can_resume() || !it.hello().resume || it.is_replaced() || !(it.is_serving() || it.is_starting())
            };
            if links.iter().all(|link| is_settled(link)) {
                balance.finish(now);
            }
            return;
        };
        let mut keys: Vec<ConnKey> = self.gateway.workers().connections.of_link(from.id()).collect();
        keys.retain(|key| self.may_move(*key, from.id()));
        // A connection may be refused or kept, so each round starts elsewhere.
        let mut bytes = [0; size_of::<usize>()];
        let first = random::fill(&mut bytes).map_or(0, |()| usize::from_le_bytes(bytes)) % keys.len().max(1);
        keys.rotate_left(first);
        keys.truncate((connections / self.gateway.env().context.shards.len()).clamp(1, BATCH));
        self.gateway.workers_mut().balance.begin_round(to.id(), now);
        keys.into_iter().for_each(|key| self.begin_trial(key, from.id(), to));
    }

    fn begin_trial(&mut self, key: ConnKey, from: LinkId, to: &Arc<Link>) {
        let Some(polls) = self.gateway.clients().get(key).map(Connection::polls) else { return };
        let Some(saved) = self.gateway.workers_mut().connections.saved_mut(key) else { return };
        let mut request = saved.handshake(polls, true);
        request["trial"] = true.into();
        let (conn, deadline) = (self.gateway.workers_mut().connections.next_id(), self.now + TRIAL_TIME);
        to.queue(Event::Open(conn, &request));
        self.gateway.workers_mut().balance.insert(conn, Trial { key, from, to: to.clone(), undecided: None, deadline });
    }

    /// Handles the decision about a trial's handshake. Returns false if `conn` is no trial.
    pub(crate) fn handle_verdict(&mut self, link: &Link, conn: ConnId, verdict: &Verdict) -> bool {
        let Some(trial) = self.gateway.workers_mut().balance.trial_mut(link.id(), conn) else { return false };
        let (key, is_first) = (trial.key, trial.undecided.is_none());
        match verdict {
            Verdict::Refuse { .. } => self.end_trial(conn, false),
            Verdict::Accept(_) if is_first => self.send_copies(link, conn, key),
            Verdict::Accept(_) => {}
        }
        true
    }

    fn send_copies(&mut self, link: &Link, conn: ConnId, key: ConnKey) {
        let sockets = self.gateway.clients().sockets_of(key);
        for socket in &sockets {
            let saved = self.gateway.workers().connections.get(key).and_then(|it| it.saved.as_ref()?.copy(socket));
            let Some((connect, state)) = saved.filter(|(_, state)| !state.is_empty()) else {
                self.gateway.workers_mut().balance.remove(conn);
                return link.queue(Event::Closed(conn, "transport close"));
            };
            let (namespace, rooms, connect) =
                (&socket.namespace, &rooms_for(self.gateway, socket, link), &connect.encode());
            let restore = Restore { namespace, socket: &socket.socket, claim: 0, rooms, state: &state, connect };
            link.queue(Event::Restore(conn, &restore));
        }
        match self.gateway.workers_mut().balance.trial_mut(link.id(), conn) {
            Some(trial) if !sockets.is_empty() => trial.undecided = Some(sockets.len()),
            _ => self.end_trial(conn, true),
        }
    }

    pub(crate) fn handle_tried(&mut self, link: LinkId, conn: ConnId, accepted: bool) {
        let trial = self.gateway.workers_mut().balance.trial_mut(link, conn);
        let Some(undecided) = trial.and_then(|trial| trial.undecided.as_mut()) else { return };
        *undecided -= 1;
        if *undecided == 0 || !accepted {
            self.end_trial(conn, accepted);
        }
    }

    fn end_trial(&mut self, conn: ConnId, accepted: bool) {
        let Some(Trial { key, from, to, .. }) = self.gateway.workers_mut().balance.remove(conn) else { return };
        to.queue(Event::Closed(conn, "transport close"));
        if accepted && to.can_resume() && self.may_move(key, from) {
            let connections = &mut self.gateway.workers_mut().connections;
            connections.release(key, RELEASE_TIME, true, self.now);
            if let Some(plan) = connections.moves_mut().plan_mut(key) {
                plan.balance = Some((from, to.id()));
            }
        } else if !accepted && to.is_open() {
            self.gateway.env().context.metrics.worker_trials_refused.inc();
            warn_limited!(worker = to.hello().name, "a connection stays with its worker: a new one has refused it");
        }
    }

    fn may_move(&self, key: ConnKey, from: LinkId) -> bool {
        let connections = &self.gateway.workers().connections;
        let owned = connections.get(key).filter(|owned| owned.link.id() == from && owned.link.can_resume());
        owned.is_some_and(|owned| owned.route.is_none() && owned.ending.is_none()) && !connections.is_moving(key)
    }
}

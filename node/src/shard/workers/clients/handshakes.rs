//! The handshakes that were offered to a worker, and have no session yet.

use std::{rc::Rc, sync::Arc, time::Instant};

use protocol::engine::session::CloseReason;
use serde_json::Value;
use tokio::sync::{Notify, oneshot};

use super::{
    claims::{Candidate, Mode},
    connections::{Connections, Deferred, Owned, reason_text},
    peers::Peers,
    resume::Saved,
};
use crate::{
    formats::{conn_key::ConnKey, maps::OwnMap},
    shard::env::Env,
    worker::{
        ConnId, choice,
        event::Event,
        link::{Link, LinkId},
        route::RouteKey,
        verdict::Verdict,
    },
};

struct Handshake {
    link: Arc<Link>,
    /// Present until the worker has decided.
    verdict: Option<oneshot::Sender<Verdict>>,
    /// The worker has already closed the connection.
    closed: bool,
    /// Whether this handshake is a repetition, made to move a session here from the node that first accepted it. If the
    /// worker refuses it, the client is not affected.
    is_repeated: bool,
    saved: Option<Box<Saved>>,
    route: Option<RouteKey>,
    /// The index of the rule that has found `route`.
    rule: u8,
}

/// Which worker a handshake needs.
#[derive(Clone, Debug)]
pub(crate) enum Wanted {
    Any,
    /// That of a routing key, which the rule with this index has found.
    Key(RouteKey, u8),
    /// The worker with this id, if it takes clients.
    Worker(String),
}

/// The handshakes of one shard.
#[derive(Default)]
pub(crate) struct Handshakes {
    offered: OwnMap<ConnId, Handshake>,
    /// Wakes the handshakes that wait for a worker.
    workers_changed: Rc<Notify>,
}

impl Handshakes {
    /// The handshakes that have a key, each with its worker.
    pub(crate) fn routes(&self) -> impl Iterator<Item = (ConnId, LinkId, RouteKey)> {
        self.offered.iter().filter_map(|(id, it)| Some((*id, it.link.id(), it.route?)))
    }
}

/// A view for finding a worker for each new client.
pub(crate) struct Handshaker<'a> {
    state: &'a mut Handshakes,
    connections: &'a mut Connections,
    peers: &'a Peers,
    env: &'a Env,
}

impl<'a> Handshaker<'a> {
    pub(crate) fn new(
        state: &'a mut Handshakes,
        connections: &'a mut Connections,
        peers: &'a Peers,
        env: &'a Env,
    ) -> Handshaker<'a> {
        Handshaker { state, connections, peers, env }
    }

    /// Offers a client's handshake to a worker. Returns `None` if there is none. The caller must end every offer with
    /// [`Handshaker::withdraw`].
    ///
    /// A worker that is still starting gets only a handshake that `is_overdue`. Another worker may be ready sooner, and
    /// the offer cannot move there: the first worker's middleware may already have spent a one-time ticket.
    pub(crate) fn begin(
        &mut self,
        describe: impl FnOnce() -> Value,
        wanted: &Wanted,
        is_overdue: bool,
        now: Instant,
    ) -> Option<(ConnId, oneshot::Receiver<Verdict>)> {
        let (link, mode) = self.choose(wanted, is_overdue)?;
        let (route, rule) = if let Wanted::Key(route, rule) = *wanted { (Some(route), rule) } else { (None, 0) };
        let (verdict, decided) = oneshot::channel();
        let id = self.connections.next_id();
        let request = describe();
        let saved = self.save(link, &request);
        link.add_connection();
        match route {
            Some(route) => self.claim(id, link, (route, mode), request, now),
            None => link.queue(Event::Open(id, &request)),
        }
        let handshake = Handshake {
            link: link.clone(),
            verdict: Some(verdict),
            closed: false,
            is_repeated: false,
            saved,
            route,
            rule,
        };
        self.state.offered.insert(id, handshake);
        Some((id, decided))
    }

    /// Keeps a handshake whose connection may move to another worker.
    fn save(&self, link: &Link, request: &Value) -> Option<Box<Saved>> {
        let may_move =
            link.hello().resume || self.peers.routes_by_namespace() || self.env.settings.config.workers.has_late_keys();
        may_move.then(|| Box::new(Saved::new(request)))
    }

    fn claim(&mut self, id: ConnId, link: &Arc<Link>, (route, mode): (RouteKey, Mode), request: Value, now: Instant) {
        let claims = self.connections.claims_mut();
        claims.insert(id, link, &[(route, "")], Deferred::Handshake(request), now);
        claims.set_mode(id, mode);
    }

    /// Marks a handshake as a repetition of one that another node has accepted. A refusal then does not count in the
    /// worker's admission statistics.
    pub(crate) fn mark_repeated(&mut self, id: ConnId) {
        self.state.offered.get_mut(&id).into_iter().for_each(|handshake| handshake.is_repeated = true);
    }

    fn choose(&self, wanted: &Wanted, is_overdue: bool) -> Option<(&'a Arc<Link>, Mode)> {
        let peers = self.peers;
        let links = peers.links().map(Arc::as_ref);
        let preferred = match wanted {
            Wanted::Any => None,
            Wanted::Key(route, _) => peers.candidate(*route, self.env.context.workers.key_hints(), None),
            Wanted::Worker(id) => (links.clone().find(|link| link.hello().id == *id && link.takes_clients()))
                .map(|link| Candidate { link: link.id(), has_grant: false }),
        };
        let rotation = usize::from(self.env.context.node.0);
        let least_loaded = || Some(choice::choose(links.clone().filter(|link| !link.is_congested()), rotation)?.id());
        let link = peers.get(preferred.map(|it| it.link).or_else(least_loaded)?);
        let link = link.filter(|link| !link.is_congested() && (is_overdue || !link.is_starting()))?;
        if matches!(wanted, Wanted::Any) {
            choice::note_choice(links, link.id());
        }
        Some((link, preferred.map_or(Mode::Claim, Candidate::mode)))
    }

    /// The worker that has been offered a handshake.
    pub(crate) fn link_of(&self, id: ConnId) -> Option<Arc<Link>> {
        self.state.offered.get(&id).map(|handshake| handshake.link.clone())
    }

    /// Is notified when [`Handshaker::begin`] may find a worker.
    pub(crate) fn workers_changed(&self) -> Rc<Notify> {
        self.state.workers_changed.clone()
    }

    /// Ends a handshake. If no session has been opened for it, the worker is notified that the client is gone.
    pub(crate) fn withdraw(&mut self, id: ConnId) {
        if let Some(Handshake { link, .. }) = self.state.offered.remove(&id) {
            self.connections.claims_mut().cancel(id);
            link.remove_connection();
            link.queue(Event::Closed(id, reason_text(CloseReason::TransportClose)));
        }
    }

    /// Has the handshakes offered again that wait for a worker, or for one that should no longer get them.
    pub(crate) fn review(&mut self) {
        let peers = self.peers;
        for (id, Handshake { link, route, verdict, .. }) in &mut self.state.offered {
            let may_take_clients = link.is_open() && (link.is_serving() || link.is_starting());
            if !may_take_clients || route.is_some_and(|route| peers.is_elsewhere(route, link)) {
                *verdict = None;
                self.connections.claims_mut().cancel(*id);
            }
        }
        self.state.workers_changed.notify_waiters();
    }

    /// Takes a handshake that is not open yet to the worker that keeps its key. Without one, it is offered anew.
    pub(crate) fn divert(&mut self, id: ConnId, candidate: Option<Candidate>, request: Value, now: Instant) {
        let peers = self.peers;
        let keeper =
            candidate.and_then(|it| Some((peers.get(it.link).filter(|link| link.takes_clients())?, it.mode())));
        let saved = keeper.and_then(|(link, _)| self.save(link, &request));
        let Some(handshake) = self.state.offered.get_mut(&id) else { return };
        let Some(((keeper, mode), route)) = keeper.zip(handshake.route) else { return handshake.verdict = None };
        handshake.link.remove_connection();
        handshake.link.queue(Event::Closed(id, reason_text(CloseReason::TransportClose)));
        keeper.add_connection();
        handshake.link = keeper.clone();
        handshake.saved = saved;
        self.claim(id, keeper, (route, mode), request, now);
    }

    /// Passes a worker's decision to the task that serves the handshake.
    pub(crate) fn decide(&mut self, link: LinkId, id: ConnId, verdict: Verdict, now: Instant) {
        let Some(handshake) = self.state.offered.get_mut(&id).filter(|it| it.link.id() == link) else { return };
        let Some(to) = handshake.verdict.take() else { return };
        // Discard the decision of a worker that no longer serves. The handshake is then offered to another worker.
        let counts = handshake.link.is_open() && handshake.link.is_serving();
        if let Verdict::Refuse { status, .. } = verdict {
            // With this status, the handshake was for another server of the application.
            if status != http::StatusCode::MISDIRECTED_REQUEST && !handshake.is_repeated {
                handshake.link.admissions().note_refused(self.env.context.workers.admissions(), handshake.route, now);
            }
            handshake.link.remove_connection();
            self.state.offered.remove(&id);
        }
        if counts {
            // If the client has left, its task has withdrawn the handshake or is about to.
            let _ = to.send(verdict);
        }
    }

    /// Makes a connection close as soon as its session is opened.
    pub(crate) fn close(&mut self, link: LinkId, id: ConnId) {
        if let Some(handshake) = self.state.offered.get_mut(&id).filter(|it| it.link.id() == link) {
            handshake.closed = true;
        }
    }

    /// Assigns a new session to the worker that accepted its handshake. Returns false if it has to be closed at once.
    pub(crate) fn attach(&mut self, id: ConnId, key: ConnKey) -> bool {
        let Some(Handshake { link, closed, saved, route, rule, .. }) = self.state.offered.remove(&id) else {
            return false;
        };
        if let Some(recorder) = self.env.context.workers.recorder() {
            recorder.note_opened(id, (self.env.shard, key), link.id());
        }
        let stays = !closed && (link.is_open() || saved.is_some());
        self.connections.insert(key, Owned::new(id, link, saved, route.map(|route| (route, rule))));
        stays
    }
}

//! The handshakes that were offered to a worker, and have no session yet.

use std::{rc::Rc, sync::Arc, time::Instant};

use protocol::engine::session::CloseReason;
use serde_json::Value;
use tokio::sync::{Notify, oneshot};

use super::{
    connections::{Connections, Deferred, reason_text},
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
        route: Option<RouteKey>,
        is_overdue: bool,
        now: Instant,
    ) -> Option<(ConnId, oneshot::Receiver<Verdict>)> {
        let (link, request) = (self.choose(route, is_overdue)?.clone(), describe());
        let (id, (verdict, decided)) = (self.connections.next_id(), oneshot::channel());
        // The connection may have to move once its first namespace is known.
        let may_move = link.hello().resume || self.peers.routes_by_namespace();
        let saved = may_move.then(|| Box::new(Saved::new(&request)));
        link.add_connection();
        match route {
            Some(route) => {
                self.connections.claims_mut().insert(id, &link, &[(route, "")], Deferred::Handshake(request), now);
            }
            None => link.queue(Event::Open(id, &request)),
        }
        let handshake = Handshake { link, verdict: Some(verdict), closed: false, is_repeated: false, saved, route };
        self.state.offered.insert(id, handshake);
        Some((id, decided))
    }

    /// Marks a handshake as a repetition of one that another node has accepted. A refusal then does not count in the
    /// worker's admission statistics.
    pub(crate) fn mark_repeated(&mut self, id: ConnId) {
        self.state.offered.get_mut(&id).into_iter().for_each(|handshake| handshake.is_repeated = true);
    }

    fn choose(&self, route: Option<RouteKey>, is_overdue: bool) -> Option<&'a Arc<Link>> {
        let (peers, rotation) = (self.peers, usize::from(self.env.context.node.0));
        let links = peers.links().map(Arc::as_ref);
        let least_loaded =
            || peers.get(choice::choose(links.clone().filter(|link| !link.is_congested()), rotation)?.id());
        let link = route.and_then(|route| peers.worker_for(route)).or_else(least_loaded);
        let link = link.filter(|link| !link.is_congested() && (is_overdue || !link.is_starting()))?;
        if route.is_none() {
            choice::note_choice(links, link.id());
        }
        Some(link)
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
    pub(crate) fn divert(&mut self, id: ConnId, keeper: Option<LinkId>, request: Value, now: Instant) {
        let Some(handshake) = self.state.offered.get_mut(&id) else { return };
        let keeper = keeper.and_then(|id| self.peers.get(id)).filter(|link| link.takes_clients());
        let Some((keeper, route)) = keeper.zip(handshake.route) else { return handshake.verdict = None };
        handshake.link.remove_connection();
        handshake.link.queue(Event::Closed(id, reason_text(CloseReason::TransportClose)));
        keeper.add_connection();
        handshake.link = keeper.clone();
        handshake.saved = keeper.hello().resume.then(|| Box::new(Saved::new(&request)));
        let claims = self.connections.claims_mut();
        claims.insert(id, keeper, &[(route, "")], Deferred::Handshake(request), now);
        claims.only_join(id);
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
        let Some(Handshake { link, closed, saved, route, .. }) = self.state.offered.remove(&id) else { return false };
        let stays = !closed && (link.is_open() || saved.is_some());
        self.connections.insert(key, id, link, saved, route);
        stays
    }
}

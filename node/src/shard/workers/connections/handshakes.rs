//! The handshakes that were offered to a worker, and have no session yet.

use std::{sync::Arc, time::Instant};

use protocol::engine::session::CloseReason;
use serde_json::Value;
use tokio::sync::oneshot;

use super::{Connections, Deferred, Owned, reason_text};
use crate::{
    formats::conn_key::ConnKey,
    shard::workers::resume::Saved,
    worker::{
        ConnId,
        admissions::Totals,
        command::Verdict,
        event::Event,
        link::{Link, LinkId},
        route::RouteKey,
    },
};

/// A handshake for which there is no session yet.
pub(super) struct Handshake {
    link: Arc<Link>,
    /// Present until the worker has decided.
    verdict: Option<oneshot::Sender<Verdict>>,
    /// The worker has already closed the connection.
    closed: bool,
    saved: Option<Box<Saved>>,
    route: Option<RouteKey>,
}

impl Connections {
    pub(crate) fn offer(
        &mut self,
        link: &Arc<Link>,
        request: Value,
        route: Option<RouteKey>,
        may_move: bool,
        now: Instant,
    ) -> (ConnId, oneshot::Receiver<Verdict>) {
        let (id, (verdict, decided)) = (self.next_id(), oneshot::channel());
        let saved = may_move.then(|| Box::new(Saved::new(&request)));
        link.add_connection();
        match route {
            Some(route) => self.claims.insert(id, link, &[(route, "")], Deferred::Handshake(request), now),
            None => link.queue(Event::Open(id, &request)),
        }
        self.handshakes
            .insert(id, Handshake { link: link.clone(), verdict: Some(verdict), closed: false, saved, route });
        (id, decided)
    }

    /// Takes a handshake that is not open yet to the worker that keeps its key. Without one, it is offered anew.
    pub(crate) fn divert(&mut self, id: ConnId, keeper: Option<&Arc<Link>>, request: Value, now: Instant) {
        let Some(handshake) = self.handshakes.get_mut(&id) else { return };
        let Some((keeper, route)) = keeper.zip(handshake.route) else { return handshake.verdict = None };
        handshake.link.remove_connection();
        handshake.link.queue(Event::Closed(id, reason_text(CloseReason::TransportClose)));
        keeper.add_connection();
        handshake.link = keeper.clone();
        handshake.saved = keeper.hello().resume.then(|| Box::new(Saved::new(&request)));
        self.claims.insert(id, keeper, &[(route, "")], Deferred::Handshake(request), now);
        self.claims.only_join(id);
    }

    /// Passes a worker's decision to the task that serves the handshake.
    pub(crate) fn decide(&mut self, link: LinkId, id: ConnId, verdict: Verdict, totals: &Totals, now: Instant) {
        let Some(handshake) = self.handshakes.get_mut(&id).filter(|it| it.link.id() == link) else { return };
        let Some(to) = handshake.verdict.take() else { return };
        // Without a decision, the handshake is offered to another worker.
        let counts = handshake.link.is_open() && handshake.link.is_serving();
        if matches!(verdict, Verdict::Refuse { .. }) {
            handshake.link.admissions().note_refused(totals, handshake.route, now);
            handshake.link.remove_connection();
            self.handshakes.remove(&id);
        }
        if counts {
            // If the client has left, its task has withdrawn the handshake or is about to.
            let _ = to.send(verdict);
        }
    }

    /// Makes a connection close as soon as its session is opened.
    pub(crate) fn close_handshake(&mut self, link: LinkId, id: ConnId) {
        if let Some(handshake) = self.handshakes.get_mut(&id).filter(|it| it.link.id() == link) {
            handshake.closed = true;
        }
    }

    /// Has the undecided handshakes offered again that are at the wrong worker.
    pub(crate) fn recall_handshakes(&mut self, is_wrong: impl Fn(&Link, Option<RouteKey>) -> bool) {
        for (id, handshake) in self.handshakes.iter_mut().filter(|(_, it)| is_wrong(&it.link, it.route)) {
            handshake.verdict = None;
            self.claims.cancel(*id);
        }
    }

    pub(crate) fn withdraw(&mut self, id: ConnId) {
        if let Some(Handshake { link, .. }) = self.handshakes.remove(&id) {
            self.claims.cancel(id);
            link.remove_connection();
            link.queue(Event::Closed(id, reason_text(CloseReason::TransportClose)));
        }
    }

    /// Assigns a new session to the worker that accepted its handshake. Returns false if it has to be closed at once.
    pub(crate) fn attach(&mut self, id: ConnId, key: ConnKey) -> bool {
        let Some(Handshake { link, closed, saved, route, .. }) = self.handshakes.remove(&id) else { return false };
        let stays = !closed && (link.is_open() || saved.is_some());
        self.keys.insert(id, key);
        let (reserved, outside_own_room, recoverable, claimed, ending) = Default::default();
        let owned = Owned { id, link, reserved, outside_own_room, recoverable, saved, route, claimed, ending };
        self.owned.insert(key, owned);
        stays
    }
}

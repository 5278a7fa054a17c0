//! Which worker owns each connection of a shard.
//!
//! Invariants:
//! - A connection belongs to one link at a time, or is held between two. Each link knows it by an id of its own.
//! - The worker receives exactly one `CLOSED` for each `OPEN` that it does not refuse or release, and nothing after it.

mod late_keys;
mod owned;
mod reasons;

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::{engine::session::CloseReason, socketio::Packet};
use serde_json::Value;
use tokio::sync::oneshot;

use self::reasons::is_caused_by_node;
pub(crate) use self::{
    owned::{Ending, Owned},
    reasons::reason_text,
};
use super::{
    claims::{Claims, Outcome},
    resume::{
        Moves, Origins, Phase, Saved,
        transitions::{Stage, Waiting},
    },
    unseen::{Reported, Unseen},
};
use crate::{
    formats::{conn_key::ConnKey, maps::OwnMap},
    metrics,
    shard::{
        connection::{
            client_limiter::{ClientLimiter, Input},
            input_limits,
        },
        socket_ref::SocketRef,
    },
    worker::{
        ConnId,
        event::Event,
        link::{Link, LinkId},
        room_types::typed_name,
        rooms::unescape,
        route::RouteKey,
    },
};

/// How often the input of a moving connection is looked at. The end of the move releases it at once.
const MOVING_RETRY: Duration = Duration::from_secs(1);
/// How long a client's DISCONNECT is held while its worker has not replied to the CONNECT of the same namespace.
const EARLY_DISCONNECT_WAIT: Duration = Duration::from_secs(5);

/// A step that waits until the connection's worker has its keys.
pub(crate) enum Deferred {
    /// The `OPEN` of a new client.
    Handshake(Value),
    /// The `OPEN` of a connection that moves.
    Move,
    /// The CONNECT for a reserved socket.
    Connect { socket: SocketRef, packet: Packet, may_recover: bool },
    /// The reply to a task whose claim belongs to no connection.
    Task(oneshot::Sender<Outcome>),
}

/// The workers' connections on one shard.
#[derive(Default)]
pub(crate) struct Connections {
    shard: u8,
    next_serial: u64,
    keys: OwnMap<ConnId, ConnKey>,
    owned: OwnMap<ConnKey, Owned>,
    moves: Moves,
    origins: Origins,
    claims: Claims<Deferred>,
    unseen: Unseen,
    /// When each wait for a `PARK` ends, earliest first.
    parking: VecDeque<(Instant, ConnKey)>,
}

impl Connections {
    pub(crate) fn new(shard: u8) -> Connections {
        Connections { shard, claims: Claims::new(shard), ..Connections::default() }
    }

    pub(crate) fn next_id(&mut self) -> ConnId {
        self.next_serial += 1;
        ConnId::new(self.shard, self.next_serial)
    }

    /// Adds a connection whose worker has accepted its handshake.
    pub(crate) fn insert(&mut self, key: ConnKey, owned: Owned) {
        self.keys.insert(owned.id, key);
        self.owned.insert(key, owned);
    }

    /// Whether no connection waits for a worker.
    pub(crate) fn is_idle(&self) -> bool {
        self.moves.len() == 0 && self.parking.is_empty() && self.claims.is_empty()
    }

    pub(crate) fn claims(&self) -> &Claims<Deferred> {
        &self.claims
    }

    pub(crate) fn claims_mut(&mut self) -> &mut Claims<Deferred> {
        &mut self.claims
    }

    /// Claims keys at the connection's worker, and defers `step` until that has them.
    pub(crate) fn claim(&mut self, key: ConnKey, keys: &[(RouteKey, &str)], step: Deferred, now: Instant) {
        if let Some(Owned { id, link, claimed, .. }) = self.owned.get_mut(&key) {
            claimed.extend(keys.iter().filter(|(_, namespace)| !namespace.is_empty()).map(|(key, _)| *key));
            self.claims.insert(*id, link, keys, step, now);
        }
    }

    /// The keys of the connections that have a worker.
    pub(crate) fn routes(&self) -> impl Iterator<Item = (ConnId, LinkId, RouteKey)> {
        // A connection that leaves its worker for a key already lists that key.
        let assigned =
            self.keys().filter(|key| !self.moves.is_leaving_for_key(*key)).filter_map(|key| self.assigned(key));
        assigned.flat_map(|owned| owned.routes().map(|route| (owned.id, owned.link.id(), route)))
    }

    pub(crate) fn awaits_keys(&self, key: ConnKey) -> bool {
        self.get(key).is_some_and(|owned| self.claims.is_waiting(owned.id))
    }

    /// Ends the connection's wait for keys, because it is about to leave its worker.
    pub(crate) fn cancel_claims(&mut self, key: ConnKey) {
        if let Some(owned) = self.owned.get(&key) {
            self.claims.cancel(owned.id);
        }
    }
}

/// Moves between workers.
impl Connections {
    pub(crate) fn moves(&self) -> &Moves {
        &self.moves
    }

    pub(crate) fn is_moving(&self, key: ConnKey) -> bool {
        self.moves.phase(key).is_some()
    }

    pub(crate) fn stage(&self, key: ConnKey, has_sockets: bool) -> Stage {
        match (self.get(key).and_then(|owned| owned.ending), self.moves.phase(key)) {
            (Some(Ending::Parking(_)), _) => Stage::Parking,
            (_, Some(Phase::Offered)) if self.awaits_keys(key) => Stage::Reclaiming,
            (_, Some(_)) => Stage::Moving,
            (Some(Ending::Reading), None) => Stage::Closing,
            (None, None) if !has_sockets && self.awaits_keys(key) => Stage::Claiming,
            (None, None) => Stage::Settled,
        }
    }

    /// The state of each move, for its timeouts.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = (ConnKey, Waiting)> {
        self.moves.iter().map(|(key, phase, since)| {
            let is_worker_silent = self.get(key).is_some_and(|owned| owned.link.is_silent());
            let is_optional =
                self.moves.plan(key).is_some_and(|it| it.balance.is_some()) && !self.moves.has_admitted(key);
            (key, Waiting { phase, since, awaits_keys: self.awaits_keys(key), is_worker_silent, is_optional })
        })
    }

    /// Whether a moving connection's acks can be handled ahead of its other input.
    pub(crate) fn takes_acks(&self, key: ConnKey) -> bool {
        self.assigned(key).is_none_or(|owned| owned.link.has_credit())
    }

    pub(crate) fn moves_mut(&mut self) -> &mut Moves {
        &mut self.moves
    }

    pub(crate) fn origins_mut(&mut self) -> &mut Origins {
        &mut self.origins
    }

    /// Requests that the worker gives up a connection.
    pub(crate) fn release(&mut self, key: ConnKey, timeout: Duration, optional: bool, now: Instant) {
        self.begin_release(key, |conn| Event::Release { conn, timeout, optional }, now);
    }

    /// The same for a move to the worker of a key.
    pub(crate) fn release_for_key(&mut self, key: ConnKey, timeout: Duration, now: Instant) {
        self.begin_release(key, |conn| Event::ReleaseForKey { conn, timeout }, now);
    }

    fn begin_release<'a>(&mut self, key: ConnKey, request: impl FnOnce(ConnId) -> Event<'a>, now: Instant) {
        let Some(Owned { id, link, .. }) = self.owned.get(&key) else { return };
        link.queue(request(*id));
        self.claims.cancel(*id);
        self.origins.insert(key, link, *id);
        self.moves.set(key, Phase::Releasing, now);
    }

    pub(crate) fn saved_mut(&mut self, key: ConnKey) -> Option<&mut Saved> {
        self.get_mut(key)?.saved.as_deref_mut()
    }

    /// Takes a connection from its worker, which has released it or is gone.
    pub(crate) fn hold(&mut self, key: ConnKey, now: Instant) {
        if let Some(owned) = self.owned.get_mut(&key)
            && self.keys.remove(&owned.id).is_some()
        {
            owned.keep_only_route();
            self.unseen.remove(key);
            self.claims.cancel(owned.id);
            owned.link.remove_connection();
            self.moves.set(key, Phase::Held, now);
        }
    }

    /// Gives a held connection to a worker. Its `OPEN` or its claims must follow.
    pub(crate) fn assign(&mut self, key: ConnKey, link: &Arc<Link>, now: Instant) {
        let id = self.next_id();
        if let Some(owned) = self.owned.get_mut(&key) {
            link.add_connection();
            (owned.id, owned.link) = (id, link.clone());
            self.keys.insert(id, key);
            self.moves.set(key, Phase::Offered, now);
        }
    }

    /// Drops what was saved for a socket that has disconnected.
    pub(crate) fn forget_socket(&mut self, socket: &SocketRef) {
        if let Some(saved) = self.saved_mut(socket.key) {
            saved.remove(&socket.socket);
            self.origins.note_socket_ended(socket.key, &socket.namespace);
        }
    }

    /// The connection, unless it is held.
    fn assigned(&self, key: ConnKey) -> Option<&Owned> {
        self.get(key).filter(|_| self.moves.phase(key) != Some(Phase::Held))
    }

    /// Whether the connection's worker has its socket in this namespace. During a move it may not have it yet.
    pub(crate) fn is_at_worker(&self, key: ConnKey, namespace: &str) -> bool {
        match self.moves.phase(key) {
            None | Some(Phase::Releasing) => true,
            Some(Phase::Held | Phase::Offered) => false,
            Some(Phase::Restoring) => !self.moves.is_offered(key, namespace),
        }
    }
}

/// Open connections. Each method does nothing for a connection that has no worker.
impl Connections {
    pub(crate) fn get(&self, key: ConnKey) -> Option<&Owned> {
        self.owned.get(&key)
    }

    pub(crate) fn get_mut(&mut self, key: ConnKey) -> Option<&mut Owned> {
        self.owned.get_mut(&key)
    }

    /// Finds a connection that a link's frame names.
    pub(crate) fn find(&self, link: LinkId, id: ConnId) -> Option<ConnKey> {
        self.keys.get(&id).copied().filter(|key| self.belongs_to(*key, link))
    }

    pub(crate) fn key_of(&self, id: ConnId) -> Option<ConnKey> {
        self.keys.get(&id).copied()
    }

    pub(crate) fn belongs_to(&self, key: ConnKey, link: LinkId) -> bool {
        self.assigned(key).is_some_and(|owned| owned.link.id() == link)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = ConnKey> {
        self.owned.keys().copied()
    }

    pub(crate) fn of_link(&self, link: LinkId) -> impl Iterator<Item = ConnKey> {
        self.keys().filter(move |key| self.belongs_to(*key, link))
    }

    /// Whether the connection's worker was chosen by a routing key (`workers.route_by`).
    pub(crate) fn has_route(&self, key: ConnKey) -> bool {
        self.get(key).is_some_and(|owned| owned.route.is_some())
    }

    pub(crate) fn has_tolerant_worker(&self, key: ConnKey) -> bool {
        self.get(key).is_some_and(|owned| owned.link.hello().tolerant)
    }

    /// If the client's next `input` must wait for the connection's worker, returns when to try it again.
    pub(crate) fn delays_input(
        &self,
        key: ConnKey,
        input: &Input,
        limiter: &mut ClientLimiter,
        now: Instant,
    ) -> Option<Instant> {
        let owned @ Owned { id, link, .. } = self.get(key)?;
        // What a silent worker receives is lost if it never returns.
        if self.is_moving(key)
            || self.claims.is_waiting(*id)
            || (owned.outlives_worker() && (link.has_ended() || link.is_silent()))
        {
            return Some(now + MOVING_RETRY);
        }
        // Delay a client's DISCONNECT until the worker has replied to its CONNECT for that namespace. A stock server,
        // which has no hop to a worker, might have replied before the DISCONNECT arrived.
        let is_early = matches!(input, Input::Packet(Packet::Disconnect { nsp }) if owned.has_reserved(nsp));
        let lacks_credit = !link.has_credit() && !link.has_ended();
        let held = limiter.time_held(is_early || lacks_credit, now)?;
        if lacks_credit {
            link.wait().note_held(held);
        }
        (lacks_credit || held < EARLY_DISCONNECT_WAIT).then(|| now + input_limits::RETRY)
    }

    /// Ends the worker's ownership of a connection.
    pub(crate) fn detach(&mut self, key: ConnKey, reason: CloseReason) {
        self.notify_closed(key, reason);
        self.cancel_claims(key);
        self.moves.end(key);
        self.unseen.remove(key);
        self.origins.close(key, reason_text(reason));
        if let Some(Owned { id, link, .. }) = self.owned.remove(&key)
            && self.keys.remove(&id).is_some()
        {
            link.remove_connection();
        }
    }

    /// Reports the end of a connection to its worker, whose frames for it still apply until `deadline`.
    pub(crate) fn await_park(&mut self, key: ConnKey, reason: CloseReason, deadline: Instant) {
        self.notify_closed(key, reason);
        self.moves.end(key);
        self.get_mut(key).into_iter().for_each(|owned| owned.ending = Some(Ending::Parking(reason)));
        self.parking.push_back((deadline, key));
    }

    /// Why a connection has ended that only waits for its worker to park its sessions.
    pub(crate) fn parks_after(&self, key: ConnKey) -> Option<CloseReason> {
        if let Ending::Parking(reason) = self.get(key)?.ending? { Some(reason) } else { None }
    }

    pub(crate) fn has_parking(&self) -> bool {
        !self.parking.is_empty()
    }

    pub(crate) fn take_overdue_park(&mut self, now: Instant) -> Option<ConnKey> {
        self.parking.front().filter(|(deadline, _)| *deadline <= now)?;
        self.parking.pop_front().map(|(_, key)| key)
    }

    /// Makes a connection that is closing gracefully end with its session.
    pub(crate) fn abort_graceful_close(&mut self, key: ConnKey) {
        self.get_mut(key).and_then(|owned| owned.ending.take_if(|ending| *ending == Ending::Reading));
    }

    fn notify_closed(&self, key: ConnKey, reason: CloseReason) {
        if is_caused_by_node(reason) {
            self.notify_cause(key, metrics::CloseReason::from(reason).description());
        }
        self.notify(key, |conn| Event::Closed(conn, reason_text(reason)));
    }

    /// Reports why the node is about to close a connection. The worker keeps the first cause.
    pub(crate) fn notify_cause(&self, key: ConnKey, cause: &str) {
        self.notify(key, |conn| Event::Cause(conn, cause));
    }

    pub(crate) fn notify_upgraded(&self, key: ConnKey) {
        self.notify(key, Event::Upgraded);
    }

    pub(crate) fn notify_pong(&self, key: ConnKey) {
        if self.get(key).is_some_and(|owned| owned.link.hello().pongs) {
            self.notify(key, Event::Pong);
        }
    }

    /// Notifies a socket's worker of room changes that the worker did not request. `report` must hold only joins or
    /// only leaves.
    pub(crate) fn notify_rooms(&mut self, socket: &SocketRef, report: Vec<Reported>) {
        let (key, namespace) = (socket.key, &*socket.namespace);
        let owned = self.notified(key).filter(|_| self.is_at_worker(key, namespace));
        let Some((&Owned { id: conn, ref link, .. }, first)) = owned.zip(report.first()) else { return };
        let rooms = &Vec::from_iter(report.iter().map(|it| typed_name(unescape(it.room.room()), it.step.kind)));
        let joins = first.step.joins;
        link.queue(if joins {
            Event::Joined { conn, namespace, rooms }
        } else {
            Event::Left { conn, namespace, rooms }
        });
        if link.hello().seen {
            self.unseen.insert(key, report);
        }
    }

    pub(crate) fn unseen(&self) -> &Unseen {
        &self.unseen
    }

    pub(crate) fn unseen_mut(&mut self) -> &mut Unseen {
        &mut self.unseen
    }

    /// Reports a disconnect that the socket's worker did not request.
    pub(crate) fn notify_disconnected(&self, socket: &SocketRef) {
        if self.is_at_worker(socket.key, &socket.namespace) {
            self.notify(socket.key, |conn| Event::Disconnected { conn, namespace: &socket.namespace });
        }
    }

    /// Queues a frame for the connection's worker.
    pub(crate) fn notify<'a>(&self, key: ConnKey, event: impl FnOnce(ConnId) -> Event<'a>) {
        if let Some(owned) = self.notified(key) {
            owned.link.queue(event(owned.id));
        }
    }

    fn notified(&self, key: ConnKey) -> Option<&Owned> {
        self.assigned(key).filter(|owned| !matches!(owned.ending, Some(Ending::Parking(_))))
    }
}

//! A shard's part in worker mode, where application processes own the client connections.
//!
//! A worker's sockets and rooms are the gateway's own, so the HTTP API and the fan-out treat them like any others.
//! [`Workers`] holds the additional state. These modules are its parts:
//!
//! | Module | Job |
//! |---|---|
//! | `connections` | Which worker owns each connection, from the handshake on |
//! | `operation` | A command that is scheduled, and what it touches |
//! | `order` | Defers only the operations that must wait |
//! | `sequencer` | Merges the order of a history room with that of each worker |
//! | `selection` | The sockets that a target selects |
//! | `delivery` | Writes to clients, keeping unicasts and room broadcasts in order |
//! | `backlogs` | Watches the clients that are far behind, or whose worker waits for them |
//! | `interest` | Which rooms may have members here, for the links and the workers |
//! | `storage`, `subscription` | The requests to the owners of rooms |
//! | `acks` | The acks for a worker's broadcasts |
//! | `resume` | The connections that move between workers |
//! | `claims` | The connections that wait until their worker alone has their key |
//! | `stickiness` | Whether a key stays with its worker when another is added |
//! | `recovery` | The sessions that the cluster holds for the workers' sockets |
//!
//! These act on that state, and reach the rest of the shard through the traits in `host`:
//!
//! | Module | Job |
//! |---|---|
//! | `uplink` | Passes a client's packets to its worker |
//! | `driver` | Receives a worker's commands, and runs them when their order allows |
//! | `executor` | Applies one operation |
//! | `mover` | The steps of a move between workers |
//! | `balancer` | Tries connections at a new worker, and moves them there |
//! | `handover` | Continues the connections whose key was granted |
//! | `admission` | Creates the sockets that a worker admits |
//! | `restorer` | The steps of a recovery. `shard::recovery_task` runs them |
//! | `closing` | Ends a connection |
//! | `membership` | Joins and leaves, with and without history |
//! | `identity` | Names the user of a socket |
//! | `tracker` | Keeps the session of a connected socket up to date |
//!
//! `journals` has the requests between nodes about the workers' journals.
//!
//! Invariant: the operations of one worker take effect for each client in the order in which the worker sent them.

mod acks;
mod admission;
mod backlogs;
mod balancer;
mod claims;
pub(crate) mod closing;
mod connections;
mod delivery;
pub(crate) mod driver;
mod executor;
mod handover;
pub(crate) mod host;
mod identity;
mod interest;
pub(crate) mod journals;
pub(crate) mod membership;
pub(crate) mod mover;
mod operation;
mod order;
pub(crate) mod recovery;
pub(crate) mod restorer;
mod resume;
mod selection;
mod sequencer;
mod stickiness;
pub(crate) mod storage;
pub(crate) mod subscription;
pub(crate) mod tracker;
pub(crate) mod uplink;

use std::{
    collections::{BTreeMap, HashSet},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use mesh::{room::RoomKey, slot::Position, wire::message::Frame};
use serde_json::Value;
use tokio::sync::{Notify, oneshot};

use self::{
    acks::GroupAcks,
    connections::Connections,
    delivery::Output,
    interest::Interest,
    operation::{Operation, Step},
    order::Scheduler,
    recovery::Sessions,
    resume::{Balance, Departures},
    sequencer::Sequencer,
    stickiness::Stickiness,
    subscription::HistoryJoin,
};
use crate::{
    config::route_by::RouteBy,
    formats::{conn_key::ConnKey, positions::Positions},
    metrics::Direction,
    runtime::clock,
    shard::{env::Env, room::Rooms},
    worker::{
        ConnId,
        batch::Share,
        command::Verdict,
        link::{self, Link, LinkId},
        rooms,
        route::RouteKey,
    },
};

/// How often timeouts are checked while anything waits.
const TICK: Duration = Duration::from_millis(50);

/// One worker's link, as a shard sees it.
struct Peer {
    link: Arc<Link>,
    scheduler: Scheduler<Operation>,
    /// The number of the last broadcast that this shard has applied, for the sessions that workers hold themselves.
    seq: u64,
    /// The connections that remain to be moved or closed because the worker stops or is gone.
    closing: Option<Departures<ConnKey>>,
    /// When the closing window ends.
    stop_by: Option<Instant>,
    unlinked_at: Option<Instant>,
}

impl Peer {
    fn needs_ticks(&self) -> bool {
        !self.scheduler.is_empty() || self.closing.is_some() || self.unlinked_at.is_some()
    }
}

/// The state of worker mode on one shard. It stays empty while `workers.enabled` is off.
#[derive(Default)]
pub(crate) struct Workers {
    enabled: bool,
    /// Makes nodes prefer different workers among equally loaded ones.
    rotation: usize,
    routes_by_namespace: bool,
    peers: BTreeMap<LinkId, Peer>,
    /// Wakes the handshakes that wait for a worker.
    peers_changed: Rc<Notify>,
    connections: Connections,
    sequencer: Sequencer,
    output: Output,
    acks: GroupAcks,
    interest: Interest,
    sessions: Sessions,
    balance: Balance,
    stickiness: Stickiness,
    /// This shard's part of the gauge of held connections.
    reported_held: i64,
    /// Rooms whose oldest frame may no longer have to wait.
    unsettled: HashSet<RoomKey>,
    /// Waiting operations may have become ready.
    stale: bool,
    /// Rooms whose subscription failed, to be tried again.
    unsubscribed: HashSet<RoomKey>,
    /// Joins with history that wait for their worker's last publish to be committed.
    postponed: Vec<(RoomKey, HistoryJoin)>,
    /// The shares of the links' budgets that are returned when this turn ends.
    turn_shares: Vec<Share>,
    next_tick: Option<Instant>,
}

impl Workers {
    pub(super) fn new(env: &Env) -> Workers {
        Workers {
            enabled: env.settings.config.workers.enabled,
            rotation: usize::from(env.context.node.0),
            routes_by_namespace: env.settings.config.workers.route_by == Some(RouteBy::Namespace),
            connections: Connections::new(env.shard),
            interest: Interest::new(env.context.workers.room_index().clone(), env.shard),
            ..Workers::default()
        }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.enabled
    }

    pub(super) fn connections(&self) -> &Connections {
        &self.connections
    }

    pub(super) fn connections_mut(&mut self) -> &mut Connections {
        &mut self.connections
    }

    /// Offers a client's handshake to a worker. Returns `None` if there is none. The caller must end every offer with
    /// [`Workers::end_handshake`].
    pub(crate) fn begin_handshake(
        &mut self,
        describe: impl FnOnce() -> Value,
        route: Option<RouteKey>,
    ) -> Option<(ConnId, oneshot::Receiver<Verdict>)> {
        let link = route.and_then(|route| self.worker_for(route)).or_else(|| {
            let links = self.peers.values().map(|peer| &*peer.link).filter(|link| !link.is_congested());
            Some(&self.peers.get(&link::choose(links, self.rotation)?.id())?.link)
        });
        let link = link.filter(|link| !link.is_congested())?.clone();
        if route.is_none() {
            link::note_choice(self.peers.values().map(|peer| &*peer.link), link.id());
        }
        // The connection may have to move once its first namespace is known.
        let may_move = link.hello().resume || self.routes_by_namespace;
        Some(self.connections.offer(&link, describe(), route, may_move, clock::now()))
    }

    /// Is notified when [`Workers::begin_handshake`] may have found a worker.
    pub(crate) fn peers_changed(&self) -> Rc<Notify> {
        self.peers_changed.clone()
    }

    /// Passes on the handshakes that wait for a worker, or for one that should no longer get them.
    fn review_handshakes(&mut self) {
        let links = || self.peers.values().map(|peer| &peer.link);
        let has_ready = links().any(|link| link.takes_clients() && !link.hello().standby);
        self.connections.recall_handshakes(|link, route| {
            let is_elsewhere = route.and_then(|it| it.worker(links())).is_some_and(|it| it.id() != link.id());
            let may_take_clients = link.takes_clients() || (link.is_open() && link.is_starting() && !has_ready);
            is_elsewhere || !may_take_clients
        });
        self.peers_changed.notify_waiters();
    }

    /// The links that have not ended, oldest first.
    fn links(&self) -> Vec<Arc<Link>> {
        self.peers.values().map(|peer| &peer.link).filter(|link| !link.has_ended()).cloned().collect()
    }

    fn worker_for(&self, route: RouteKey) -> Option<&Arc<Link>> {
        route.worker(self.peers.values().map(|peer| &peer.link))
    }

    /// Whether a key belongs to another worker than `link`.
    fn is_elsewhere(&self, route: RouteKey, link: &Link) -> bool {
        self.worker_for(route).is_some_and(|worker| worker.id() != link.id())
    }

    /// Ends a handshake. If no session has been opened for it, the worker is notified that the client is gone.
    pub(crate) fn end_handshake(&mut self, conn: ConnId) {
        self.connections.withdraw(conn);
    }

    /// Takes a committed frame if it has to be ordered with the workers' operations. Returns whether it did.
    pub(super) fn take_frame(&mut self, frame: &Arc<Frame>, rooms: &mut Rooms) -> bool {
        if self.enabled && frame.n > 0 {
            self.sessions.attempts.copy_frame(frame);
            if let Some(position) = rooms.find(&frame.room).and_then(|id| rooms.get_mut(id)?.position.as_mut()) {
                *position = Position { lineage: frame.lineage, n: frame.n };
            }
        }
        let is_taken = self.enabled && self.sequencer.concerns(frame);
        if is_taken {
            self.sequencer.push(frame.clone(), clock::now());
            self.unsettle(&frame.room);
        }
        is_taken
    }

    /// Registers a room's new member with the order of every worker.
    pub(super) fn note_member(&mut self, room: &RoomKey, member: ConnKey) {
        self.peers.values_mut().for_each(|peer| peer.scheduler.note_member(room, member));
        if self.enabled {
            self.interest.add(rooms::unescape(room.room()));
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.next_tick
    }

    /// Sends this turn's frames to the workers, and lets their links be read further.
    pub(super) fn end_turn(&mut self, env: &Env, now: Instant) {
        if !self.enabled {
            return;
        }
        self.interest.report(self.peers.values().map(|peer| &*peer.link), now);
        self.flush_links(env);
        self.turn_shares.clear();
        let held = i64::try_from(self.connections.moves().len()).unwrap_or(i64::MAX);
        if held != self.reported_held {
            env.context.metrics.worker_connections_held.inc_by(held - std::mem::replace(&mut self.reported_held, held));
        }
        let is_idle = self.sequencer.is_idle()
            && self.output.is_idle()
            && self.acks.is_empty()
            && held == 0
            && !self.connections.has_parking()
            && !self.interest.has_changes()
            && !self.interest.needs_sweep()
            && self.balance.is_idle()
            && self.connections.claims().is_empty()
            && !self.sessions.has_unwritten();
        if !is_idle || !self.unsubscribed.is_empty() || self.peers.values().any(Peer::needs_ticks) {
            self.next_tick.get_or_insert(now + TICK);
        }
    }

    /// Under load a turn has frames for many links, whose tasks then combine those of all shards in one write each.
    fn flush_links(&self, env: &Env) {
        let mut links = self.peers.values().map(|peer| &peer.link).filter(|link| link.queued_bytes() > 0);
        match (links.next(), links.next()) {
            (Some(only), None) => {
                env.context.metrics.worker_bytes.of(Direction::Out).inc_by(only.flush_directly() as u64);
            }
            (first, second) => first.into_iter().chain(second).chain(links).for_each(|link| link.flush()),
        }
    }

    /// For each worker, the position up to which this shard has applied all operations on the rooms that `concerns`
    /// selects.
    fn applied(&self, concerns: impl Fn(&RoomKey) -> bool) -> Positions {
        let applied_of = |(source, received)| {
            let peers =
                self.peers.values().filter(|peer| !peer.scheduler.is_empty() && peer.link.hello().source() == source);
            let waiting = peers.flat_map(|peer| peer.scheduler.iter()).find_map(|operation| {
                let Step::Shared(shared) = &operation.step else { return None };
                shared.numbered().filter(|(_, target)| selection::audience(target).iter().any(&concerns))
            });
            (source, waiting.map_or(received, |(position, _)| position - 1))
        };
        self.sessions.received.all().iter().map(applied_of).collect()
    }

    fn unsettle(&mut self, room: &RoomKey) {
        self.unsettled.insert(room.clone());
        self.stale = true;
    }

    /// The token for a session that the worker `link` holds itself: the last applied number of each worker that has any.
    fn token(&self, link: LinkId) -> String {
        let is_listed = |peer: &&Peer| peer.link.id() == link || (peer.seq > 0 && peer.unlinked_at.is_none());
        let parts = self.peers.values().filter(is_listed).map(|peer| format!("{}-{}", peer.link.hello().id, peer.seq));
        parts.collect::<Vec<_>>().join(".")
    }
}

//! The state that every thread of a node can reach.
//!
//! It is built once, before the first thread starts. Each part synchronizes itself, so any thread may use it without
//! waiting.

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use arc_swap::Guard;
use bytestring::ByteString;
use http::Request;
use mesh::NodeId;
use persistence::Status;
use protocol::socket_id;

use super::{
    Exits, Mesh, Store,
    absences::Absences,
    admission::{AdmissionError, NewSession, Permits},
    application::Application,
    departures::Departures,
    health::{Health, StoreTrouble},
    heartbeats::Heartbeats,
    http_connections::Reach,
    move_policy::MovePolicy,
    peer_call::PeerCall,
    reloads::Reloads,
    repair_queue::Repairs,
    settings::{Settings, SharedSettings},
    shutdown::Shutdown,
    threads::Threads,
    tombstones::Tombstones,
    view::running_peers,
    withheld::Withheld,
};
use crate::{
    auth::Authenticator,
    config::ADMIN_UI_NAMESPACE,
    formats::{names::Names, sid_keys::SidKeys},
    logging::log_limit::warn_limited,
    metrics::{Label as _, Metrics, RejectReason},
    runtime::pressure::{Level, Pressure},
    trace::Trace,
    worker::{command::Hello, registry::Registry},
};

/// A node's identity, its settings, and the parts that do not depend on the shards.
pub(crate) struct NodeState {
    // Identity.
    pub(crate) node: NodeId,
    pub(crate) generation: u64,
    pub(crate) sid_keys: SidKeys,

    // Configuration.
    pub(crate) live: SharedSettings,
    pub(crate) names: Names,

    // Admission of clients.
    pub(crate) authenticator: Authenticator,
    pub(crate) permits: Arc<Permits>,
    pub(crate) move_policy: MovePolicy,
    pub(crate) pressure: Pressure,
    pub(crate) shutdown: Shutdown,

    // Storage and peers.
    pub(crate) store: Store,
    pub(crate) repairs: Repairs,
    pub(crate) tombstones: Arc<Tombstones>,
    pub(crate) withheld: Arc<Withheld>,
    pub(crate) mesh: Option<Mesh>,
    pub(crate) absences: Absences,
    pub(crate) departures: Departures,
    pub(crate) exits: Exits,
    pub(crate) heartbeats: Heartbeats,
    pub(crate) application: Application,
    pub(crate) workers: Registry,
    pub(crate) reloads: Reloads,

    // Monitoring.
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) health: Arc<Health>,
    pub(crate) trace: Arc<Trace>,
    pub(crate) threads: Threads,
}

impl NodeState {
    /// The other nodes that are not known to be down.
    pub(crate) fn live_peers(&self) -> Vec<NodeId> {
        let Some(mesh) = &self.mesh else { return Vec::new() };
        running_peers(&mesh.view(), self.node).map(|member| member.node).collect()
    }

    /// Prepares a request to other nodes.
    pub(crate) fn peer_call(&self, kind: &str, payload: &[u8], timeout: Duration) -> PeerCall<'_> {
        PeerCall::new(self.mesh.as_ref(), kind, payload, timeout)
    }

    /// Whether this node carries a worker's links to the other nodes.
    pub(crate) fn carries_links_of(&self, worker: &Hello) -> bool {
        worker.is_own && self.mesh.is_some() && self.settings().config.carries_links()
    }

    /// Whether a worker is a process of this node, and has no other node to which it could turn.
    pub(crate) fn is_only_node_of(&self, worker: &Hello) -> bool {
        worker.is_own && self.mesh.is_none()
    }

    /// The current settings. The returned value is a snapshot, so call this again to see a reload.
    pub(crate) fn settings(&self) -> Guard<Arc<Settings>> {
        self.live.load()
    }

    /// Resolves the name that an Engine.IO 3 client uses for its socket to the socket id. Returns `None` for any other
    /// name.
    pub(crate) fn resolve_legacy_name(&self, name: &str) -> Option<ByteString> {
        let served = self.settings().config.socketio.allow_eio3;
        served.then(|| self.sid_keys.find(|key| socket_id::of_own_name(name, key))).flatten().map(ByteString::from)
    }

    /// Whether a namespace is the Admin UI's, in which only the node emits events.
    pub(crate) fn is_admin_ui(&self, namespace: &str) -> bool {
        self.settings().config.admin.ui && namespace == ADMIN_UI_NAMESPACE
    }

    /// Reports the store's status to the health checks.
    pub(crate) fn note_store(&self) {
        if self.store.has_crashed() {
            self.health.note_ended_thread("store");
        }
        match self.store.status() {
            Status::Ok => self.health.set_store(None),
            Status::Degraded(why) => {
                let is_served = self.settings().config.has_application();
                self.health.set_store(Some(StoreTrouble { why: why.to_string(), is_served }));
            }
        }
    }

    /// Admits a new session, unless the node is shutting down, short of memory or at a connection limit.
    pub(crate) fn admit<T>(
        &self,
        address: IpAddr,
        request: &Request<T>,
        now: Instant,
    ) -> Result<NewSession, AdmissionError> {
        if !self.shutdown.is_accepting() {
            return Err(AdmissionError::Stopping);
        }
        if self.pressure.level() >= Level::Newcomers || (self.pressure.is_severe() && self.permits.must_yield(address))
        {
            return Err(AdmissionError::Memory);
        }
        if self.permits.has_scarce_descriptors(now) && self.permits.must_yield(address) {
            return Err(AdmissionError::Descriptors);
        }
        self.permits.admit(address, request, now)
    }

    /// Whether the node has the memory and the descriptors to relay another WebSocket.
    pub(crate) fn has_room_to_relay(&self, now: Instant) -> bool {
        self.pressure.level() < Level::Newcomers && !self.permits.has_scarce_descriptors(now)
    }

    /// Makes room, because a socket has got one of the last descriptors.
    pub(crate) fn free_descriptors(&self, now: Instant) {
        self.permits.note_scarce_descriptors(now);
        self.shed_http(RejectReason::Descriptors, Reach { pools: true, requests: true }, now);
    }

    /// Whether so many HTTP connections are open that they use up the remaining memory. This is estimated from their
    /// number, because a flood can exhaust the memory before the next measurement.
    pub(crate) fn is_memory_exhausted(&self) -> bool {
        self.pressure.is_exhausted_by(self.open_http_connections())
    }

    /// Closes HTTP connections to free memory. Open requests go last, because aborting a poll ends its session.
    pub(crate) fn free_memory(&self, now: Instant) {
        let reach = Reach { pools: self.pressure.level() > Level::Calm, requests: self.is_memory_exhausted() };
        self.shed_http(RejectReason::Memory, reach, now);
    }

    /// Closes a share of the HTTP connections, idle ones first, because `resource` is short.
    fn shed_http(&self, resource: RejectReason, mut reach: Reach, now: Instant) {
        reach.requests &= !self.settings().config.is_set_by_operator("limits.per_ip");
        let closed = self.permits.http().shed(reach, now);
        if closed > 0 {
            self.metrics.http_connections_shed.inc_by(closed as u64);
            warn_limited!(short_of = resource.as_str(), closed, "closing HTTP connections, idle ones first");
        }
    }

    /// The connections of the client port that carry HTTP, including idle ones.
    pub(crate) fn open_http_connections(&self) -> usize {
        self.permits.http().count()
    }

    /// Open connections of all shards.
    pub(crate) fn open_connections(&self) -> usize {
        self.permits.open_connections()
    }
}

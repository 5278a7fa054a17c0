//! The admin addresses and the workers of all nodes.
//!
//! A node requests them from its peers over the mesh. A peer that does not support the request does not reply, and is
//! left out.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use mesh::NodeId;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    config::AdapterMode,
    metrics::{Label as _, WorkerMove},
    runtime::clock,
    state::{
        NodeState,
        application::{lingering::LingeringReport, sharing::SharingReport},
        view::running_peers,
    },
    worker::{
        link::Link,
        retained::Bases,
        route::activity::{KeyCounts, RoutingReport},
    },
};

/// The kind of the mesh request.
pub(crate) const KIND: &str = "workers";
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// The workers of the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct WorkersReport {
    /// Whether `workers.enabled` is on at the node that replied.
    pub(crate) enabled: bool,
    /// Each node that replied, by its number.
    pub(crate) nodes: Vec<NodeWorkers>,
}

impl WorkersReport {
    /// The total of the nodes' reports on their rules of `workers.route_by`.
    pub(crate) fn routing(&self) -> Option<RoutingReport> {
        RoutingReport::sum(self.nodes.iter().filter_map(|node| node.routing.as_ref()))
    }

    /// Describes the instances that miss broadcasts because of their adapter modes.
    pub(crate) fn mixed_modes(&self) -> Option<String> {
        let adapters = self.nodes.iter().filter_map(|it| Some((&*it.node, it.application.as_ref()?.adapter.as_ref()?)));
        let (mut keeping, mut ignoring) = (Vec::new(), Vec::new());
        for (node, adapter) in adapters {
            match adapter.mode {
                AdapterMode::Keep => keeping.push(node),
                AdapterMode::Listen if adapter.name.is_some() => {}
                AdapterMode::Listen | AdapterMode::Replace => ignoring.push(node),
            }
        }
        (!keeping.is_empty() && !ignoring.is_empty()).then(|| {
            format!(
                "the clients of {} (replace) miss the broadcasts of {} (keep): deploy --adapter listen to all \
                 instances before any drops the adapter",
                ignoring.join(", "),
                keeping.join(", "),
            )
        })
    }
}

/// One node and the workers that are linked to it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct NodeWorkers {
    /// The node's name.
    pub(crate) node: String,
    /// The node's number.
    pub(crate) ordinal: u16,
    /// The address of the node's admin port.
    pub(crate) admin: SocketAddr,
    /// Its `server.admin_url`, if that is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) url: Option<String>,
    /// The address of its worker port, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) worker_port: Option<SocketAddr>,
    /// Whether it carries its processes' links over QUIC, and accepts such links.
    #[serde(default)]
    pub(crate) carries: bool,
    /// Its workers, in the order in which they linked.
    pub(crate) workers: Vec<WorkerReport>,
    /// Connections that wait for a worker to resume them.
    #[serde(default)]
    pub(crate) held: u64,
    /// Connections that have moved to another worker since the node started.
    #[serde(default)]
    pub(crate) moved: u64,
    /// Keys of `workers.route_by` that the node has found open in more than one worker, and is repairing.
    #[serde(default)]
    pub(crate) split_keys: u64,
    /// What the node's rules of `workers.route_by` have done. Absent without rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) routing: Option<RoutingReport>,
    /// Why the node admits no clients, if running workers have not linked to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) waiting: Option<String>,
    /// How its application shares its rooms, under `starling start`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) application: Option<SharingReport>,
    /// Its `replay.events`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) replay: Vec<String>,
    /// The event names in the node's `replay.retain`, each with a time in Unix milliseconds. Retained events from
    /// before that time are not sent. The time is 2^64 - 1 unless every node retains the name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) retain: BTreeMap<String, u64>,
    /// What each time in `retain` is based on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) retain_bases: Bases,
    /// Why the node's last automatic rebalance gave up moving clients. Absent once the cluster's members have changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unbalanced: Option<String>,
}

impl NodeWorkers {
    /// The TCP address for the callers of a port.
    pub(super) fn address(&self, port: Port) -> SocketAddr {
        self.worker_port.filter(|_| port == Port::Worker).unwrap_or(self.admin)
    }
}

/// One worker's link to one node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct WorkerReport {
    /// The same on all nodes, for as long as the worker's process runs.
    pub(crate) id: String,
    /// The name that the worker states.
    pub(crate) name: String,
    /// `active`, `standby`, `stopping`, `lingering` (an old process that keeps its clients after a reload or SIGTERM),
    /// `job` (only emits), or `slow` (misses pings, or has too many unread packets).
    pub(crate) state: String,
    /// How the worker reaches this node: `local` if it is a process of this instance, `quic` if it connects through
    /// another instance's node, or else `tcp`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) transport: Option<String>,
    /// Its client connections on this node.
    pub(crate) connections: usize,
    /// Bytes that wait to be sent to it.
    pub(crate) queued_bytes: usize,
    /// The number of this node's new clients that it has refused in a row. Present only if it evidently refuses all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) refusing: Option<u32>,
    /// The number of its last broadcast or bulk operation on this link. Absent while it misses its pings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) position: Option<u64>,
    /// The total time for which the worker's event loop has been blocked since it linked to this node, in milliseconds.
    /// Absent until the worker has reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) blocked_ms: Option<u64>,
    /// The share of the last second in which its event loop was not idle, from 0 to 1. Absent until it has reported that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) utilization: Option<f64>,
    /// How long a client's packet now waits until the worker handles it, in milliseconds. Absent if `transport` is
    /// `quic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) wait_ms: Option<u64>,
    /// The event whose handlers have recently run longest. Present only while clients' packets wait at least a second
    /// for the worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) slow_event: Option<String>,
    /// The remaining clients, keys and time of a worker in the state `lingering`. Only the node of the worker's own
    /// instance reports them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lingering: Option<LingeringReport>,
    /// Its keys of `workers.route_by`. Absent without rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) keys: Option<KeyCounts>,
}

impl WorkerReport {
    fn of(link: &Link, node: &NodeState) -> WorkerReport {
        let (hello, now) = (link.hello(), clock::now());
        let states = [
            (link.is_stopping(), "stopping"),
            (link.is_job(), "job"),
            (!link.is_responsive(), "slow"),
            (link.lingers(), "lingering"),
            (hello.standby, "standby"),
        ];
        WorkerReport {
            id: hello.id.clone(),
            name: hello.name.clone(),
            state: states.iter().find(|(applies, _)| *applies).map_or("active", |(_, state)| state).to_owned(),
            transport: Some(hello.transport().as_str().to_owned()),
            connections: link.connections(),
            queued_bytes: link.queued_bytes(),
            blocked_ms: link.blocked_ms(),
            utilization: link.utilization(now).map(|percent| f64::from(percent) / 100.0),
            wait_ms: link.is_probed().then(|| u64::try_from(link.wait().duration(now).as_millis()).unwrap_or(u64::MAX)),
            slow_event: link.wait().slow_event(now),
            lingering: node.application.lingering().report().remove(&hello.id),
            keys: link.keys(),
            refusing: node.workers.refusals_of(link),
            position: (!link.is_silent()).then(|| link.visible()),
        }
    }
}

/// This node's entry. `reachable` replaces the IP address of a wildcard listener.
pub(super) fn own(node: &NodeState, reachable: Option<IpAddr>) -> NodeWorkers {
    let settings = node.settings();
    let (retain, retain_bases) = node.workers.retained_names().advertised();
    let entry = NodeWorkers {
        node: settings.config.cluster.node.clone(),
        ordinal: node.node.0,
        admin: settings.config.server.admin_listen,
        url: settings.config.server.admin_url.as_ref().map(|url| url.uri().to_string()),
        worker_port: settings.config.cluster.worker_listen.filter(|_| settings.config.secret().is_some()),
        carries: settings.config.carries_links(),
        workers: node.workers.links().iter().map(|link| WorkerReport::of(link, node)).collect(),
        held: node.metrics.worker_connections_held.get().unsigned_abs(),
        moved: node.metrics.worker_moves.of(WorkerMove::Resumed).get(),
        split_keys: node.metrics.worker_keys_split.get().unsigned_abs(),
        routing: node.workers.routing().activity().report(
            settings.config.workers.route_rules(),
            &node.metrics,
            clock::now(),
        ),
        waiting: node.health.missing_workers(),
        application: node.application.sharing().report(clock::now()),
        replay: settings.config.replay.events.clone(),
        unbalanced: node.health.unbalanced(),
        retain,
        retain_bases,
    };
    with_address(entry, reachable)
}

fn with_address(mut entry: NodeWorkers, reachable: Option<IpAddr>) -> NodeWorkers {
    for listener in [&mut entry.admin].into_iter().chain(&mut entry.worker_port) {
        if let Some(address) = reachable.filter(|_| listener.ip().is_unspecified()) {
            listener.set_ip(address.to_canonical());
        }
    }
    entry
}

/// The reply to a peer's request, or `None` if this node accepts no workers.
pub(crate) fn reply(node: &NodeState) -> Option<Vec<u8>> {
    node.settings().config.workers.enabled.then(|| serde_json::to_vec(&own(node, None)).ok())?
}

/// One process of another node, with the IP address of its mesh port.
pub(super) type Peer = (NodeId, u64, IpAddr);

/// The other nodes that are not down.
pub(super) fn peers(node: &NodeState) -> Vec<Peer> {
    let Some(view) = node.mesh.as_ref().map(|mesh| mesh.view()) else { return Vec::new() };
    running_peers(&view, node.node).map(|member| (member.node, member.generation, member.addr.ip())).collect()
}

/// Requests the entry of one peer.
pub(super) async fn entry_of(node: &NodeState, peer: Peer, timeout: Duration) -> Option<NodeWorkers> {
    let entry = node.peer_call(KIND, &[], timeout).query(peer.0).await.ok()?;
    Some(with_address(entry, Some(peer.2)))
}

/// Requests the entries of these peers, all at once.
async fn request(node: &NodeState, peers: impl Iterator<Item = Peer>) -> Vec<(Peer, NodeWorkers)> {
    let request_one = |peer| async move { Some((peer, entry_of(node, peer, REQUEST_TIMEOUT).await?)) };
    join_all(peers.map(request_one)).await.into_iter().flatten().collect()
}

/// The entries of the other nodes that reply.
pub(super) async fn of_peers(node: &NodeState) -> impl Iterator<Item = NodeWorkers> {
    request(node, peers(node).into_iter()).await.into_iter().map(|(_, entry)| entry)
}

/// Collects the workers of all nodes.
pub(crate) async fn report(node: &NodeState) -> WorkersReport {
    if !node.settings().config.workers.enabled {
        return WorkersReport::default();
    }
    let mut nodes: Vec<NodeWorkers> = of_peers(node).await.chain([own(node, None)]).collect();
    nodes.sort_by_key(|entry| entry.ordinal);
    WorkersReport { enabled: true, nodes }
}

/// The port at which a worker or an emitter reaches a node.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Port {
    Admin,
    Worker,
}

/// One entry of `CLUSTER.nodes`.
#[derive(Serialize)]
pub(crate) struct Address {
    node: u16,
    name: String,
    admin: SocketAddr,
    #[serde(skip_serializing_if = "Option::is_none")]
    url: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    worker_port: Option<SocketAddr>,
}

impl Address {
    fn of(entry: &NodeWorkers, port: Port) -> Address {
        let worker_port = entry.worker_port.filter(|_| port == Port::Worker);
        Address {
            node: entry.ordinal,
            name: entry.node.clone(),
            admin: entry.admin,
            url: entry.url.clone(),
            worker_port,
        }
    }
}

/// The entries of the other nodes. Each process of a peer is requested until it has replied once.
#[derive(Clone, Default)]
pub(crate) struct KnownPeers(Arc<Mutex<BTreeMap<Peer, NodeWorkers>>>);

impl KnownPeers {
    pub(crate) async fn addresses(&self, node: &NodeState, port: Port) -> Vec<Address> {
        let known = || self.0.lock();
        let mut peers = peers(node);
        known().retain(|peer, _| peers.contains(peer));
        peers.retain(|peer| !known().contains_key(peer));
        let entries = request(node, peers.into_iter()).await;
        known().extend(entries);
        node.workers.replay_names().note_peers(&node.settings().config.replay, &known().values().map(|it| &it.replay));
        node.workers
            .retained_names()
            .note_peers(&known().values().map(|it| (&it.retain, &it.retain_bases)), clock::wall_ms());
        known().values().map(|entry| Address::of(entry, port)).collect()
    }
}

/// The admin addresses for one link.
pub(super) struct Directory {
    /// The address at which the worker has reached this node.
    local: SocketAddr,
    port: Port,
    known: KnownPeers,
    /// The other nodes at the last refresh, including those that have not replied.
    peers: Vec<Peer>,
    nodes: Vec<Address>,
}

impl Directory {
    pub(super) fn new(local: SocketAddr, port: Port) -> Directory {
        Directory { local, port, known: KnownPeers::default(), peers: Vec::new(), nodes: Vec::new() }
    }

    /// All nodes by number. Empty before the first refresh.
    pub(super) fn nodes(&self) -> &[Address] {
        &self.nodes
    }

    /// Returns whether the nodes may have changed.
    pub(super) async fn refresh(&mut self, node: &NodeState) -> bool {
        let peers = peers(node);
        if peers == self.peers && self.nodes.len() > peers.len() {
            return false;
        }
        self.peers = peers;
        self.nodes = self.known.addresses(node, self.port).await;
        let mut own = own(node, Some(self.local.ip()));
        // A process of this instance stays on the admin port.
        own.worker_port.take_if(|address| *address != self.local);
        self.nodes.push(Address::of(&own, self.port));
        self.nodes.sort_by_key(|address| address.node);
        true
    }
}

//! Each node's report on its own health, and the request with which one node collects its peers' reports.
//!
//! Invariant: the reply is JSON whose fields are all optional, so that releases can differ in them.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use mesh::Member;
use serde::{Deserialize, Serialize};

use crate::{
    api::cluster::ClusterReport,
    links::directory::WorkersReport,
    runtime::clock,
    state::{
        NodeState,
        health::{Check, Condition},
        peer_call::json,
        peers::Census,
        view::running_peers,
    },
    trace::{Entry, Kind, Moment, Period, Search},
};

/// The kind of the mesh request for a node's [`NodeFacts`].
pub(crate) const KIND: &str = "status";
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// For how long a crash and an exception are reported, in milliseconds.
const CRASH_MS: u64 = 300_000;
const EXCEPTION_MS: u64 = 60_000;
/// `ENTRIES_MAX` limits the trace entries that are read to find crashes or exceptions. `FAULTS_MAX` limits the distinct
/// crashes or exceptions that are reported.
const ENTRIES_MAX: usize = 200;
const FAULTS_MAX: usize = 3;

/// All the input from which the cluster's problems are derived.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Facts {
    /// The health report of the node that received the status request.
    pub(crate) own: NodeFacts,
    /// The name and the reply of each other node that is not down.
    pub(crate) peers: Vec<(String, Reply)>,
    pub(crate) cluster: ClusterReport,
    pub(crate) workers: WorkersReport,
}

/// The result of requesting one peer's health report.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reply {
    Facts(Box<NodeFacts>),
    Silent,
}

/// One node's report on its own health.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeFacts {
    pub(super) node: String,
    /// The checks of the node's readiness probe that fail.
    pub(super) failed: Vec<Check>,
    /// A description of the expected nodes that this node lacks, if any.
    pub(super) missing_nodes: Option<String>,
    /// A description of the nodes to which running workers have no link, if any.
    pub(super) unlinked_workers: Option<String>,
    pub(super) is_distant: bool,
    /// Why the node hides its old stored events from clients, if it does: they may have been erased while it was down.
    pub(super) withheld: Option<String>,
    /// The paths of the application's additional Socket.IO servers, which Starling does not serve.
    pub(super) further_servers: BTreeSet<String>,
    pub(super) crashes: Vec<Fault>,
    pub(super) lost_instances: Vec<Fault>,
    pub(super) exceptions: Vec<Fault>,
}

/// A recent crash, lost instance or exception, taken from the node's trace.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Fault {
    /// When the fault happened, in Unix milliseconds.
    pub(super) time: u64,
    pub(super) text: String,
}

impl NodeFacts {
    pub(super) fn of(node: &NodeState) -> NodeFacts {
        let (health, has_joined) = (&node.health, node.health.is(Condition::Joined));
        let is_instance = |entry: &Entry| entry.cause.as_deref() == Some("instance_lost");
        let (instances, workers) = recent(node, Kind::Crash, CRASH_MS).into_iter().partition(is_instance);
        let faults =
            |entries: Vec<Entry>| newest(entries.into_iter().map(|Entry { time, text, .. }| Fault { time, text }));
        NodeFacts {
            node: node.settings().config.cluster.node.clone(),
            failed: health.ready().checks.into_iter().filter(|check| !check.ok).collect(),
            missing_nodes: Census::of(node).shortfall().filter(|_| has_joined),
            unlinked_workers: health.unlinked_workers().filter(|_| has_joined),
            is_distant: health.is_distant(),
            withheld: node.withheld.describe().filter(|_| health.is(Condition::Listening)),
            further_servers: node.application.further_servers(),
            crashes: faults(workers),
            lost_instances: faults(instances),
            exceptions: faults(recent(node, Kind::Exception, EXCEPTION_MS)),
        }
    }
}

impl Facts {
    /// The health report of each node that has provided one, beginning with the queried node.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &NodeFacts> {
        let peers = self.peers.iter().filter_map(|(_, reply)| match reply {
            Reply::Facts(facts) => Some(&**facts),
            Reply::Silent => None,
        });
        std::iter::once(&self.own).chain(peers)
    }
}

/// The newest few faults with different texts, newest first.
pub(super) fn newest(faults: impl Iterator<Item = Fault>) -> Vec<Fault> {
    let (mut faults, mut seen) = (Vec::from_iter(faults), BTreeSet::new());
    faults.sort_by_key(|fault| std::cmp::Reverse(fault.time));
    faults.into_iter().filter(|fault| seen.insert(fault.text.clone())).take(FAULTS_MAX).collect()
}

/// The recent trace entries of a kind. The trace keeps few crashes and exceptions, so this needs no blocking thread.
fn recent(node: &NodeState, kind: Kind, period_ms: u64) -> Vec<Entry> {
    let now = clock::wall_ms();
    let since = Moment::Time(now.saturating_sub(period_ms));
    let Ok(period) = Period::new([Some(since), None, None], now) else { return Vec::new() };
    node.trace.search(&Search { kind: Some(kind), period, limit: ENTRIES_MAX, ..Search::default() }).entries
}

/// This node's reply to a peer's request for its `NodeFacts`, as JSON.
pub(crate) fn reply(node: &NodeState) -> Vec<u8> {
    json(&NodeFacts::of(node))
}

pub(super) async fn of_peers(node: &NodeState) -> Vec<(String, Reply)> {
    let Some(view) = node.mesh.as_ref().map(|mesh| mesh.view()) else { return Vec::new() };
    let call = node.peer_call(KIND, &[], REQUEST_TIMEOUT);
    let request = |peer: &Member| {
        let (name, reply) = (peer.name.clone(), call.query(peer.node));
        async move {
            match reply.await {
                Ok(facts) => (name, Reply::Facts(facts)),
                Err(_) => (name, Reply::Silent),
            }
        }
    };
    let requests: Vec<_> = running_peers(&view, node.node).map(request).collect();
    join_all(requests).await
}

//! `GET /api/activity`: connections, events and closes over the last hour, for charts.

use std::collections::{BTreeMap, BTreeSet};

use mesh::NodeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{KIND, PeerRequest, REQUEST_TIMEOUT};
use crate::{
    api::{access::Caller, all_peers, refusal::ApiError},
    metrics::{
        CauseClass, CloseReason, Label, Metrics, PacketType, Sent, Transport,
        recent::{KEPT_SECONDS, Run, Sample, Steps, Traffic},
    },
    runtime::clock,
    state::{NodeState, departures::DepartedInstance},
    worker::link::wait::BLOCKED_AFTER,
};

const DEFAULT_SECONDS: u64 = 300;

/// Selects the period.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct ActivityRequest {
    /// How far to look back, from 1 to 3600. The default is 300.
    seconds: Option<u64>,
}

/// The recent activity of all nodes.
#[derive(Serialize, JsonSchema)]
pub(in crate::api) struct ActivityReport {
    /// The length of each point's interval.
    step_seconds: u64,
    /// Oldest first. They reach back to the start of the oldest running node at most.
    points: Vec<ActivityPoint>,
    /// The nodes that did not reply. The points include only what those have sent to their peers earlier.
    missing_nodes: Vec<String>,
    /// Each key of a point's `causes`, in plain words.
    cause_titles: BTreeMap<&'static str, &'static str>,
}

/// The activity in one interval.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct ActivityPoint {
    #[serde(flatten)]
    traffic: Traffic,
    /// The blocked time that the workers have reported, in milliseconds.
    blocked_ms: u64,
    /// The share of the time in which the busiest worker's event loop was not idle, from 0 to 1. Absent if no worker
    /// has reported that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    utilization: Option<f64>,
    /// The instances that have stopped or were lost. `closed` and `causes` include their clients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    departures: Vec<DepartedInstance>,
}

impl ActivityPoint {
    fn add(&mut self, other: ActivityPoint) {
        self.traffic.time = other.traffic.time;
        self.traffic.add(other.traffic);
        // Take the maximum instead of the sum, because each worker reports the same times to every node.
        self.blocked_ms = self.blocked_ms.max(other.blocked_ms);
        self.utilization = self.utilization.into_iter().chain(other.utilization).reduce(f64::max);
        self.departures.extend(other.departures);
    }

    /// Counts the clients of the departures that are not in `seen` yet, because every peer reports each departure.
    fn count_departures(&mut self, seen: &mut BTreeSet<(String, u64)>) {
        self.departures.sort_by_key(|it| it.clients.is_none());
        self.departures.retain(|it| seen.insert((it.node.clone(), it.generation)));
        for instance in &self.departures {
            let Some(clients @ 1..) = instance.clients else { continue };
            let reason = if instance.left { CloseReason::Draining } else { CloseReason::TransportError };
            *self.traffic.closed.entry(reason.as_str().to_owned()).or_default() += clients;
            *self.traffic.causes.entry(instance.cause().class().as_str().to_owned()).or_default() += clients;
        }
    }
}

pub(super) fn sample(metrics: &Metrics, time: u64) -> Sample {
    let open = |transport| u64::try_from(metrics.connections.of(transport).get()).unwrap_or(0);
    Sample {
        time,
        connections: open(Transport::Polling) + open(Transport::WebSocket),
        polling: open(Transport::Polling),
        waiting: metrics.worker_handshakes_waiting.get().unsigned_abs(),
        received: metrics.packets_received.of(PacketType::Event).get(),
        sent: metrics.packets_sent.of(Sent::Event).get(),
        blocked_ms: metrics.blocked_ms.get(),
        closed: std::array::from_fn(|index| metrics.connections_closed.of(CloseReason::ALL[index]).get()),
        causes: std::array::from_fn(|index| metrics.disconnects.of(CauseClass::ALL[index]).get()),
    }
}

/// Records the event loop utilization of the workers that send no reports themselves: 0% for idle ones, and 100% for
/// blocked ones.
pub(super) fn sample_workers(node: &NodeState) {
    let (utilization, now, now_ms) = (&node.metrics.recent.utilization, clock::now(), clock::wall_ms());
    for link in node.workers.links().iter().filter(|link| !link.is_job()) {
        if link.wait().is_blocked(now) {
            utilization.record(100, clock::micros(BLOCKED_AFTER) / 1_000, now_ms);
        } else if link.busy().total().is_some() {
            utilization.record(0, 0, now_ms);
        }
    }
}

/// This node's points.
pub(super) fn own(node: &NodeState, steps: Steps) -> Vec<ActivityPoint> {
    let recent = &node.metrics.recent;
    let point = |(from, time): (u64, u64)| {
        let (start, end) = recent.samples.around(from, time)?;
        Some(ActivityPoint {
            traffic: Traffic::between(&start, &end, time),
            blocked_ms: end.blocked_ms - start.blocked_ms,
            utilization: recent.utilization.mean(from, time),
            departures: node.departures.within(from * 1_000..time * 1_000),
        })
    };
    steps.intervals().map_while(point).collect()
}

/// The traffic statistics that nodes have shared earlier, apart from those of the node processes in `except`. They are
/// fetched from `keeper`, a peer whose statistics reach further back than this node's. Without a `keeper` or its reply,
/// this node's own copies are used.
async fn copies(node: &NodeState, keeper: Option<NodeId>, steps: Steps, except: Vec<Run>) -> Vec<Traffic> {
    if let Some(keeper) = keeper {
        let request = serde_json::to_vec(&PeerRequest::Copies { steps, except: except.clone() }).unwrap_or_default();
        if let Ok(copies) = node.peer_call(KIND, &request, REQUEST_TIMEOUT).query(keeper).await {
            return copies;
        }
    }
    node.metrics.recent.peers.read(steps, &except)
}

/// `GET /api/activity`
pub(in crate::api) async fn activity(caller: Caller, request: ActivityRequest) -> Result<ActivityReport, ApiError> {
    let period = request.seconds.unwrap_or(DEFAULT_SECONDS);
    if !(1..=KEPT_SECONDS).contains(&period) {
        return Err(ApiError::bad_request(format!("seconds: must be from 1 to {KEPT_SECONDS}")));
    }
    let (node, steps) = (&caller.state.context, Steps::last(period, clock::wall_ms()));
    let request = serde_json::to_vec(&PeerRequest::Activity(steps)).unwrap_or_default();
    let replies = all_peers::request_members::<Vec<ActivityPoint>>(node, KIND, &request, REQUEST_TIMEOUT).await;
    let mut all = own(node, steps);
    let (mut included, mut missing_nodes) = (vec![(node.node.0, node.generation)], Vec::new());
    let (mut keeper, mut most_points) = (None, all.len());
    for (peer, reply) in replies {
        let Some(points) = reply else {
            missing_nodes.push(peer.name);
            continue;
        };
        if points.len() > most_points {
            (keeper, most_points) = (Some(peer.node), points.len());
        }
        included.push((peer.node.0, peer.generation));
        all.extend(points);
    }
    let mut sums = BTreeMap::<u64, ActivityPoint>::new();
    all.into_iter().for_each(|point| sums.entry(point.traffic.time).or_default().add(point));
    for traffic in copies(node, keeper, steps, included).await {
        sums.entry(traffic.time).and_modify(|sum| sum.traffic.add(traffic));
    }
    let mut seen = BTreeSet::new();
    sums.values_mut().for_each(|point| point.count_departures(&mut seen));
    let cause_titles = CauseClass::ALL.iter().map(|class| (class.as_str(), class.description())).collect();
    let points = sums.into_values().collect();
    Ok(ActivityReport { step_seconds: steps.seconds(), points, missing_nodes, cause_titles })
}

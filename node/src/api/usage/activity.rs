//! `GET /api/activity`: connections, events and closes over the last hour, for charts.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{PeerRequest, request_all};
use crate::{
    api::{access::Caller, refusal::ApiError},
    metrics::{
        CauseClass, CloseReason, Label, Metrics, PacketType, Sent, Transport,
        recent::{KEPT_SECONDS, SAMPLE_SECONDS, Sample},
    },
    runtime::clock,
    state::{NodeState, departures::DepartedInstance},
};

const POINTS_MAX: u64 = 180;
const DEFAULT_SECONDS: u64 = 300;
/// How long the nodes have to take a sample before it is requested.
const SAMPLING_MS: u64 = 500;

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
    /// The nodes whose activity is not included.
    missing_nodes: Vec<String>,
    /// Each key of a point's `causes`, in plain words.
    cause_titles: BTreeMap<&'static str, &'static str>,
}

/// The activity in one interval.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct ActivityPoint {
    /// The end of the interval, in Unix milliseconds.
    time: u64,
    /// Open connections at that time.
    connections: u64,
    /// Those of them that use HTTP long-polling.
    polling: u64,
    /// Clients whose handshake waits for a worker or for `workers.connect_rate`.
    #[serde(default)]
    waiting: u64,
    /// Events from clients.
    received: u64,
    /// Events to clients, once per recipient.
    sent: u64,
    /// The blocked time that the workers have reported, in milliseconds.
    blocked_ms: u64,
    /// Closed connections, by the `reason` of `starling_connections_closed_total`.
    closed: BTreeMap<String, u64>,
    /// The same connections, by the `cause` of `starling_disconnects_total`.
    #[serde(default)]
    causes: BTreeMap<String, u64>,
    /// The instances that have stopped or were lost. `closed` and `causes` include their clients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    departures: Vec<DepartedInstance>,
}

impl ActivityPoint {
    fn add(&mut self, other: ActivityPoint) {
        self.time = other.time;
        self.connections += other.connections;
        self.polling += other.polling;
        self.waiting += other.waiting;
        self.received += other.received;
        self.sent += other.sent;
        // Each worker reports the same time to every node.
        self.blocked_ms = self.blocked_ms.max(other.blocked_ms);
        other.closed.into_iter().for_each(|(reason, count)| *self.closed.entry(reason).or_default() += count);
        other.causes.into_iter().for_each(|(cause, count)| *self.causes.entry(cause).or_default() += count);
        self.departures.extend(other.departures);
    }

    /// Counts the clients of the departures that are not in `seen` yet, because every peer reports each departure.
    fn count_departures(&mut self, seen: &mut BTreeSet<(String, u64)>) {
        self.departures.sort_by_key(|it| it.clients.is_none());
        self.departures.retain(|it| seen.insert((it.node.clone(), it.generation)));
        for instance in &self.departures {
            let Some(clients @ 1..) = instance.clients else { continue };
            let reason = if instance.left { CloseReason::Draining } else { CloseReason::TransportError };
            *self.closed.entry(reason.as_str().to_owned()).or_default() += clients;
            *self.causes.entry(instance.cause().class().as_str().to_owned()).or_default() += clients;
        }
    }
}

/// `count` intervals of `seconds` each. The last ends at the Unix second `end`.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Steps {
    end: u64,
    seconds: u64,
    count: u64,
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

/// This node's points.
pub(super) fn own(node: &NodeState, steps: Steps) -> Vec<ActivityPoint> {
    let point = |back: u64| {
        let time = steps.end.checked_sub(back.checked_mul(steps.seconds)?)?;
        let from = time.saturating_sub(steps.seconds);
        let (start, end) = node.metrics.recent.around(from, time)?;
        Some(ActivityPoint {
            time: time.checked_mul(1_000)?,
            connections: end.connections,
            polling: end.polling,
            waiting: end.waiting,
            received: end.received - start.received,
            sent: end.sent - start.sent,
            blocked_ms: end.blocked_ms - start.blocked_ms,
            closed: increases::<CloseReason>(&start.closed, &end.closed),
            causes: increases::<CauseClass>(&start.causes, &end.causes),
            departures: node.departures.within(from * 1_000..time * 1_000),
        })
    };
    (0..steps.count.min(POINTS_MAX)).map_while(point).collect()
}

/// The counters that have risen, by the values of their label.
fn increases<L: Label>(start: &[u64], end: &[u64]) -> BTreeMap<String, u64> {
    let all = L::ALL.iter().map(|label| (label.as_str(), end[label.index()] - start[label.index()]));
    all.filter(|(_, count)| *count > 0).map(|(label, count)| (label.to_owned(), count)).collect()
}

/// `GET /api/activity`
pub(in crate::api) async fn activity(caller: Caller, request: ActivityRequest) -> Result<ActivityReport, ApiError> {
    let period = request.seconds.unwrap_or(DEFAULT_SECONDS);
    if !(1..=KEPT_SECONDS).contains(&period) {
        return Err(ApiError::bad_request(format!("seconds: must be from 1 to {KEPT_SECONDS}")));
    }
    let seconds = period.div_ceil(POINTS_MAX).next_multiple_of(SAMPLE_SECONDS);
    let now = clock::wall_ms().saturating_sub(SAMPLING_MS) / 1_000;
    let steps = Steps { end: now - now % seconds, seconds, count: period.div_ceil(seconds) };
    let node = &caller.state.context;
    let (peers, missing_nodes) = request_all::<Vec<ActivityPoint>>(node, &PeerRequest::Activity(steps)).await;
    let mut sums = BTreeMap::<u64, ActivityPoint>::new();
    for point in peers.into_iter().flatten().chain(own(node, steps)) {
        sums.entry(point.time).or_default().add(point);
    }
    let mut seen = BTreeSet::new();
    sums.values_mut().for_each(|point| point.count_departures(&mut seen));
    let cause_titles = CauseClass::ALL.iter().map(|class| (class.as_str(), class.description())).collect();
    Ok(ActivityReport { step_seconds: seconds, points: sums.into_values().collect(), missing_nodes, cause_titles })
}

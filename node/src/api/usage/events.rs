//! `GET /api/events`: counts, bytes and times by event name.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{PeerRequest, request_all};
use crate::{
    api::{access::Caller, refusal::ApiError},
    metrics::{Metrics, events::Totals, recent::ByName},
    runtime::clock,
    state::NodeState,
};

/// Selects the period.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct EventsRequest {
    /// Counts from each node's start, instead of over the last minute.
    #[serde(default)]
    total: bool,
}

/// The events of all nodes, by name.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct EventsReport {
    /// The length of the period, at the node where it is longest.
    pub(crate) seconds: u64,
    /// The names that were used in the period, in alphabetical order.
    pub(crate) events: Vec<EventReport>,
    /// The nodes whose events are not included.
    pub(crate) missing_nodes: Vec<String>,
    /// The names in this node's `replay.events`, whether they were used or not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) replayed: Vec<ReplayedEvent>,
    /// The same for `replay.retain`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) retained: Vec<ReplayedEvent>,
}

/// A name of `replay.events` or `replay.retain`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ReplayedEvent {
    event: String,
    /// False while another node lacks the name, so that nothing is stored or replayed.
    active: bool,
}

/// The events of one name.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct EventReport {
    /// The name, or `(other)` for all names that are not listed.
    pub(crate) event: String,
    #[serde(flatten)]
    pub(crate) totals: Totals,
}

pub(super) fn by_name(metrics: &Metrics) -> ByName {
    metrics.events.listed().iter().map(|row| (row.name().to_owned(), row.read())).collect()
}

/// This node's period in seconds, and its events in that period.
pub(super) fn own(node: &NodeState, total: bool) -> (u64, ByName) {
    let (seconds, before) = match node.metrics.recent.minute_ago().filter(|_| !total) {
        Some((time, before)) => (((clock::wall_ms() + 500) / 1_000).saturating_sub(time), before),
        None => (node.health.uptime(clock::now()).as_secs(), ByName::new()),
    };
    let mut events = by_name(&node.metrics);
    events.retain(|name, totals| {
        *totals = before.get(name).map_or(*totals, |before| totals.combine(before, u64::saturating_sub));
        *totals != Totals::default()
    });
    (seconds.max(1), events)
}

/// `GET /api/events`
pub(in crate::api) async fn events(caller: Caller, request: EventsRequest) -> Result<EventsReport, ApiError> {
    let (node, total) = (&caller.state.context, request.total);
    let (peers, missing_nodes) = request_all::<(u64, ByName)>(node, &PeerRequest::Events { total }).await;
    let (mut seconds, mut sums) = own(node, total);
    for (period, events) in peers {
        seconds = seconds.max(period);
        for (name, totals) in events {
            let sum = sums.entry(name).or_default();
            *sum = sum.combine(&totals, u64::saturating_add);
        }
    }
    let events = sums.into_iter().map(|(event, totals)| EventReport { event, totals }).collect();
    let names = node.settings().config.replay.events.clone().into_iter().enumerate();
    let replayed = names.map(|(at, event)| ReplayedEvent { event, active: node.workers.replay_names().is_active(at) });
    let names = node.settings().config.replay.retain.clone().into_iter();
    let retained =
        names.map(|event| ReplayedEvent { active: node.workers.retained_names().floor(&event).is_some(), event });
    Ok(EventsReport { seconds, events, missing_nodes, replayed: replayed.collect(), retained: retained.collect() })
}

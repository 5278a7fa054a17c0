//! `GET /api/events`: counts, bytes and times by event name.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{PeerRequest, request_all};
use crate::{
    api::{access::Caller, refusal::ApiError},
    metrics::{
        Metrics,
        events::Totals,
        recent::{ByName, add_by_name},
    },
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
    /// The names in this node's `replay.retain`, whether they were used or not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) retained: Vec<ReplayedEvent>,
}

/// An event name that is listed in `replay.events` or `replay.retain`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ReplayedEvent {
    event: String,
    /// False while another node lacks the name, so that nothing is stored or replayed.
    active: bool,
    /// Whether a client has received an event of this name since the nodes' start.
    #[serde(default)]
    sent: bool,
    /// An event name that clients have received, and of which `event` may be a misspelling. Absent if `sent` is true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    similar: Option<String>,
}

impl ReplayedEvent {
    /// Reports on the configured name `event`. `sent_names` are the event names that clients have received, and
    /// `configured` are all names in `replay.events` and `replay.retain`.
    fn new(event: &str, active: bool, sent_names: &[&String], configured: &[&String]) -> ReplayedEvent {
        let sent = sent_names.iter().any(|name| *name == event);
        let is_similar = |name: &&&String| !sent && !configured.contains(name) && is_misspelling(event, name);
        let similar = sent_names.iter().find(is_similar).map(|name| (*name).clone());
        ReplayedEvent { event: event.to_owned(), active, sent, similar }
    }
}

/// Whether two names differ only in case, in separators and in one edit.
fn is_misspelling(a: &str, b: &str) -> bool {
    let [a, b] = [a, b].map(|name| name.to_lowercase().replace(|it: char| !it.is_alphanumeric(), ""));
    strsim::osa_distance(&a, &b) <= usize::from(a.len().min(b.len()) > 2)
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
    let minute = if total { None } else { node.metrics.recent.minute.read() };
    minute.unwrap_or_else(|| {
        let mut events = by_name(&node.metrics);
        events.retain(|_, totals| *totals != Totals::default());
        (node.health.uptime(clock::now()).as_secs().max(1), events)
    })
}

/// Collects the event statistics of the cluster. Returns the longest period that any node covers, in seconds, the
/// totals by event name, and the names of the nodes that did not reply.
async fn of_cluster(node: &NodeState, total: bool) -> (u64, ByName, Vec<String>) {
    let (peers, missing_nodes) = request_all::<(u64, ByName)>(node, &PeerRequest::Events { total }).await;
    let (mut seconds, mut sums) = own(node, total);
    for (period, events) in peers {
        seconds = seconds.max(period);
        add_by_name(&mut sums, events);
    }
    (seconds, sums, missing_nodes)
}

/// `GET /api/events`
pub(in crate::api) async fn events(caller: Caller, request: EventsRequest) -> Result<EventsReport, ApiError> {
    let (node, total) = (&caller.state.context, request.total);
    let replay = node.settings().config.replay.clone();
    let configured = Vec::from_iter(replay.events.iter().chain(&replay.retain));
    let since_start =
        async { if total || configured.is_empty() { None } else { Some(of_cluster(node, true).await.1) } };
    let ((seconds, sums, missing_nodes), since_start) = tokio::join!(of_cluster(node, total), since_start);
    let sent = since_start.as_ref().unwrap_or(&sums).iter().filter(|(_, totals)| totals.sent.count > 0);
    let sent = Vec::from_iter(sent.map(|(name, _)| name));
    let describe = |event: &str, active| ReplayedEvent::new(event, active, &sent, &configured);
    let names = replay.events.iter().enumerate();
    let replayed = names.map(|(at, event)| describe(event, node.workers.replay_names().is_active(at))).collect();
    let names = replay.retain.iter();
    let retained = names.map(|event| describe(event, node.workers.retained_names().floor(event).is_some())).collect();
    let events = sums.into_iter().map(|(event, totals)| EventReport { event, totals }).collect();
    Ok(EventsReport { seconds, events, missing_nodes, replayed, retained })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_similar_event_name_counts_as_a_misspelling() {
        for (a, b) in [("siad", "said"), ("chatMessage", "chat message"), ("mesage", "message"), ("posts", "post")] {
            assert!(is_misspelling(a, b), "{a}");
        }
        for (a, b) in [("said", "saved"), ("said", "hello"), ("a", "b"), ("user joined", "user left")] {
            assert!(!is_misspelling(a, b), "{a}");
        }
    }
}

//! The part of `GET /api/cluster` that reports the WebSockets which one node relays to another.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    logging::terminal::printable,
    metrics::{Label as _, RelayCause, Transport},
    state::{NodeState, peer_call::json},
};

/// The name of the peer request that fetches a node's counts of relayed WebSockets, a [`RelayReport`].
pub(crate) const KIND: &str = "relays";
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// The WebSockets of the nodes that have replied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct RelayReport {
    /// All open WebSockets.
    websockets: u64,
    /// The open WebSockets that one node relays to the node with their session, counted by the reason why the session
    /// has not moved.
    relayed: BTreeMap<String, u64>,
    /// The request properties that kept a session from moving, because the application's middleware set them
    /// differently on two instances. Each node reports its latest case.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    differing_properties: BTreeSet<String>,
}

/// This node's reply to a peer's request for its `RelayReport`, as JSON.
pub(crate) fn reply(node: &NodeState) -> Vec<u8> {
    json(&RelayReport::of_node(node))
}

impl RelayReport {
    pub(super) async fn of_cluster(node: &NodeState) -> RelayReport {
        let replies = node.peer_call(KIND, &[], REQUEST_TIMEOUT).query_all::<RelayReport>(&node.live_peers());
        let mut report = RelayReport::of_node(node);
        for RelayReport { websockets, relayed, differing_properties } in replies.await {
            report.differing_properties.extend(differing_properties);
            report.websockets += websockets;
            relayed.into_iter().for_each(|(cause, count)| *report.relayed.entry(cause).or_default() += count);
        }
        report
    }

    fn of_node(node: &NodeState) -> RelayReport {
        let open = |cause: &RelayCause| node.metrics.relayed_websockets.of(*cause).get().unsigned_abs();
        let counts = RelayCause::ALL.iter().map(|cause| (cause.as_str().to_owned(), open(cause)));
        RelayReport {
            websockets: node.metrics.connections.of(Transport::WebSocket).get().unsigned_abs(),
            relayed: counts.filter(|(_, count)| *count > 0).collect(),
            differing_properties: node.move_policy.differences(),
        }
    }

    /// Lines of text for the operator: the share of WebSockets that are relayed between nodes, and then each cause with
    /// its remedy, the most frequent first. Empty if nothing is relayed.
    pub(crate) fn lines(&self) -> Vec<String> {
        let relayed: u64 = self.relayed.values().sum();
        if relayed == 0 {
            return Vec::new();
        }
        // `relayed` can exceed the total, because a relay begins before its session counts as a WebSocket.
        let all = self.websockets.max(relayed);
        let mut causes: Vec<_> = self.relayed.iter().map(|(cause, count)| (*count, RelayCause::parse(cause))).collect();
        causes.sort_by_key(|(count, _)| std::cmp::Reverse(*count));
        let share = format!("relayed between nodes: {relayed} of {all} WebSockets ({} %)", 100 * relayed / all);
        std::iter::once(share).chain(causes.into_iter().map(|(count, cause)| self.explain(count, cause))).collect()
    }

    fn explain(&self, count: u64, cause: RelayCause) -> String {
        let (description, remedy) = (cause.description(), cause.remedy());
        if cause != RelayCause::Identity || self.differing_properties.is_empty() {
            return format!("  {count} because {description}. Remedy: {remedy}");
        }
        let names: Vec<_> = self.differing_properties.iter().map(|name| format!("\"{}\"", printable(name))).collect();
        format!(
            "  {count} because {description} for {}. Remedy: add a property that does not depend on the user, such as a \
             request id, to cluster.move_ignored_properties; for any other, {remedy}",
            names.join(", ")
        )
    }
}

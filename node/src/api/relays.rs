//! The part of `GET /api/cluster` that reports the WebSockets which one node relays to another.

use std::{collections::BTreeMap, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    metrics::{Label as _, RelayCause, Transport},
    state::{NodeState, peer_call::json},
};

/// The name of the request for a node's [`RelayReport`].
pub(crate) const KIND: &str = "relays";
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// The WebSockets of the nodes that have replied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct RelayReport {
    /// All open WebSockets.
    websockets: u64,
    /// Those that one node relays to another, by why their session has not moved.
    relayed: BTreeMap<String, u64>,
}

/// This node's reply to a request of [`KIND`].
pub(crate) fn reply(node: &NodeState) -> Vec<u8> {
    json(&RelayReport::of_node(node))
}

impl RelayReport {
    pub(super) async fn of_cluster(node: &NodeState) -> RelayReport {
        let replies = node.peer_call(KIND, &[], REQUEST_TIMEOUT).query_all::<RelayReport>(&node.live_peers());
        let mut report = RelayReport::of_node(node);
        for RelayReport { websockets, relayed } in replies.await {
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
        }
    }

    /// The relayed share, and then each cause with its remedy, the most frequent first. Empty if nothing is relayed.
    pub(crate) fn lines(&self) -> Vec<String> {
        let relayed: u64 = self.relayed.values().sum();
        if relayed == 0 {
            return Vec::new();
        }
        // A relay begins before its session counts as a WebSocket.
        let all = self.websockets.max(relayed);
        let mut causes: Vec<_> = self.relayed.iter().map(|(cause, count)| (*count, RelayCause::parse(cause))).collect();
        causes.sort_by_key(|(count, _)| std::cmp::Reverse(*count));
        let share = format!("relayed between nodes: {relayed} of {all} WebSockets ({} %)", 100 * relayed / all);
        let explain = |(count, cause): (u64, RelayCause)| {
            format!("  {count} because {}. Remedy: {}", cause.description(), cause.remedy())
        };
        std::iter::once(share).chain(causes.into_iter().map(explain)).collect()
    }
}

//! Sends a node's client count and traffic statistics to its peers, so that they can report both after the node has
//! gone.
//!
//! Invariant: once all peers have confirmed an update, a node sends no other until its client count, its traffic or the
//! cluster changes, or it begins to stop.

use std::time::Duration;

use mesh::MemberState;
use serde::{Deserialize, Serialize};

use super::{PeerRequest, request_all};
use crate::{
    metrics::recent::{SAMPLE_SECONDS, Sample, Steps, Traffic},
    runtime::{clock, time::next_tick},
    state::{NodeState, departures::ClientCount, shutdown::Urgency, view::running_peers},
};

/// About how many traffic updates a node sends per second, to all peers together. In a cluster of this size or more,
/// each peer gets its update less often than every second.
const UPDATES_PER_SECOND: usize = 16;

#[derive(Serialize, Deserialize)]
pub(super) struct Update {
    #[serde(flatten)]
    count: ClientCount,
    /// The sending node's traffic in its latest intervals, oldest first. The intervals overlap with those of its
    /// previous update.
    #[serde(default)]
    traffic: Vec<Traffic>,
}

pub(super) fn receive(node: &NodeState, Update { count, traffic }: &Update) {
    let now_ms = clock::wall_ms();
    if node.settings().config.has_application() {
        node.departures.note_count(*count, now_ms);
    }
    node.metrics.recent.peers.record((count.ordinal, count.generation), traffic, now_ms / 1_000);
}

/// Notes which peers are alive at this Unix second.
pub(super) fn review_peers(node: &NodeState, now: u64) {
    let Some(view) = node.mesh.as_ref().map(|mesh| mesh.view()) else { return };
    let alive = running_peers(&view, node.node).filter(|peer| peer.state != MemberState::Suspect);
    node.metrics.recent.peers.review(alive.map(|peer| (peer.node.0, peer.generation)), now);
}

/// Sends this node's client count and traffic to its peers whenever they change, and at once when the node begins to
/// stop. Returns only if the node has no cluster.
pub(super) async fn share(node: &NodeState) {
    tokio::select! {
        () = share_changes(node, false) => return,
        () = node.shutdown.reaches(Urgency::Paced) => {}
    }
    share_changes(node, true).await;
}

async fn share_changes(node: &NodeState, is_stopping: bool) {
    let Some(mesh) = &node.mesh else { return };
    let mut confirmed = None;
    loop {
        let (clients, view) = (node.open_connections() as u64, mesh.view());
        let count = ClientCount { ordinal: node.node.0, generation: node.generation, clients, is_stopping };
        let pause = 1 + (view.members.len() / UPDATES_PER_SECOND) as u64;
        let (traffic, latest) = latest_traffic(node, pause + 2 * SAMPLE_SECONDS, is_stopping);
        let state = (count, view.version, latest);
        if confirmed != Some(state) {
            let (replies, _) = request_all::<()>(node, &PeerRequest::Clients(Update { count, traffic })).await;
            confirmed = (replies.len() >= running_peers(&view, node.node).count()).then_some(state);
        }
        next_tick(Duration::from_secs(pause)).await;
    }
}

/// This node's traffic in the last `seconds`, and its newest sample of counters with the time fields zeroed. The caller
/// compares that sample with the previous one to detect a change.
fn latest_traffic(node: &NodeState, seconds: u64, is_stopping: bool) -> (Vec<Traffic>, Sample) {
    // Omit the connections that a stopping instance closes, or they would count twice: the peers count all its clients
    // as closed once it has left.
    let hides_closes = is_stopping && node.settings().config.has_application();
    let (mut all, mut latest) = (Vec::new(), None);
    for (from, time) in Steps::last(seconds, clock::wall_ms()).intervals() {
        let Some((start, end)) = node.metrics.recent.samples.around(from, time) else { break };
        let start = if hides_closes { Sample { closed: end.closed, causes: end.causes, ..start } } else { start };
        all.insert(0, Traffic::between(&start, &end, time));
        latest.get_or_insert(Sample { time: 0, blocked_ms: 0, ..end });
    }
    (all, latest.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_and_a_bare_client_count_are_read_as_each_other() {
        let count = r#"{"ordinal":1,"generation":1799400000000,"clients":10,"is_stopping":false}"#;
        let update = Update { traffic: vec![Traffic::default()], ..serde_json::from_str(count).unwrap() };
        let read: ClientCount = serde_json::from_slice(&serde_json::to_vec(&update).unwrap()).unwrap();
        assert_eq!(serde_json::to_string(&read).unwrap(), count);
    }
}

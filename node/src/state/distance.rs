//! Detects that this node is *distant*: its links to all others are slow, while a majority of the cluster has fast ones.
//!
//! Other nodes' clients must not wait for such a node. It keeps its own clients, but hands over its slots, the lead of
//! the Redis bridge and its emitters.
//!
//! Invariants:
//! - A node sends no probe while it has a fast link.
//! - A network that is slow for all nodes makes none of them distant.
//! - An operator may place a node far away on purpose. So a node that has never had a fast link is distant only if it
//!   is one of the identical instances of `starling start`.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use mesh::{LinkState, NodeId};

use super::node::NodeState;
use crate::runtime::{clock, time::next_tick};

/// The kind of the mesh request. The reply is the round trip of the node's fastest link, in JSON.
pub(crate) const KIND: &str = "distance";
/// What the log and the readiness probe report.
pub(crate) const DESCRIPTION: &str = "this node's round trips to all others take 50 ms or more, so it leaves its slots \
     and jobs to them; check its machine and network";
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(50);
/// How many times as long as a peer's fastest link the round trip to that peer must take.
const SLOW_FACTOR: u32 = 5;
const INTERVAL: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const DISTANT_AFTER: Duration = Duration::from_secs(2);
/// Much longer, because each change moves history.
const NEAR_AFTER: Duration = Duration::from_secs(30);
/// The peers that a slot needs for its owner and its replica.
const PEERS_MIN: usize = 2;

/// Updates [`Health::is_distant`](super::health::Health::is_distant). Never returns.
pub(crate) async fn watch(node: &NodeState) {
    let Some(mesh) = node.mesh.as_ref().filter(|_| node.settings().config.workers.enabled) else {
        return std::future::pending().await;
    };
    let (mut verdict, mut should_be_near) = (Verdict::default(), node.settings().config.is_instance());
    loop {
        next_tick(INTERVAL).await;
        let peers: Vec<NodeId> = mesh.view().members.iter().map(|it| it.node).filter(|it| *it != node.node).collect();
        let has_fast_link = fastest_link(node).is_some_and(|round_trip| round_trip < SLOW_ROUND_TRIP);
        should_be_near |= has_fast_link;
        if peers.len() < PEERS_MIN {
            verdict = Verdict::default();
        } else {
            let looks_distant = should_be_near && !has_fast_link && probe(node, &peers).await;
            verdict.observe(looks_distant, clock::now());
        }
        match (node.health.is_distant(), verdict.is_distant) {
            (false, true) => tracing::warn!("{DESCRIPTION}"),
            (true, false) => tracing::info!("this node takes slots and jobs again"),
            _ => {}
        }
        node.health.set_distant(verdict.is_distant);
    }
}

/// This node's reply to a request of [`KIND`].
pub(crate) fn reply(node: &NodeState) -> Option<Vec<u8>> {
    serde_json::to_vec(&fastest_link(node)?).ok()
}

fn fastest_link(node: &NodeState) -> Option<Duration> {
    node.mesh.as_ref()?.links().iter().filter(|link| link.state == LinkState::Up).map(|link| link.rtt).min()
}

/// Whether a majority of the cluster replies slowly, and has fast links itself. A link's own estimate can be outdated.
async fn probe(node: &NodeState, peers: &[NodeId]) -> bool {
    let (call, sent_at) = (&node.peer_call(KIND, &[], PROBE_TIMEOUT), clock::now());
    let probes = peers.iter().map(|peer| async move {
        let fastest = call.query::<Duration>(*peer).await;
        fastest.is_ok_and(|it| clock::now() - sent_at >= SLOW_ROUND_TRIP.max(it.saturating_mul(SLOW_FACTOR)))
    });
    let confirming = join_all(probes).await.into_iter().filter(|confirms| *confirms).count();
    2 * confirming > peers.len() + 1
}

/// Follows the observations once they have lasted.
#[derive(Default)]
struct Verdict {
    is_distant: bool,
    contradicted_since: Option<Instant>,
}

impl Verdict {
    fn observe(&mut self, looks_distant: bool, now: Instant) {
        let needed = if looks_distant { DISTANT_AFTER } else { NEAR_AFTER };
        if looks_distant == self.is_distant || now >= *self.contradicted_since.get_or_insert(now) + needed {
            *self = Verdict { is_distant: looks_distant, contradicted_since: None };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unbroken_series_of_observations_changes_the_verdict() {
        let (mut verdict, start) = (Verdict::default(), clock::now());
        let mut after = |seconds, looks_distant| {
            verdict.observe(looks_distant, start + Duration::from_secs(seconds));
            verdict.is_distant
        };
        assert_eq!([after(0, true), after(1, false), after(2, true), after(4, true)], [false, false, false, true]);
        assert_eq!([after(5, false), after(34, true), after(35, false), after(65, false)], [true, true, true, false]);
    }
}

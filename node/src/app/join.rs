//! Joins the cluster at startup, and afterwards reports nodes that are missing.
//!
//! With `cluster.expected_nodes`, a node starts its shards when a peer already serves, when `quorum` allows it to form
//! a cluster, or when an operator bootstraps it. Without that key, it waits for any peer, for a limited time, and an
//! instance of `starling start` follows `instance`.
//!
//! Invariants:
//! - A waiting node runs no shard, so it opens no slot and starts no epoch. It passes the liveness probe.
//! - A node that has joined never waits again.

mod blocked;
mod instance;
mod last_size;
mod quorum;
mod turn_away;

use std::{
    future::pending,
    net::TcpListener,
    time::{Duration, Instant},
};

use tokio::time::sleep;

use self::{
    blocked::BlockedPeer,
    instance::Step,
    last_size::LastSize,
    quorum::{DNS_STALE_MAX, Quorum},
    turn_away::turn_away,
};
use crate::{
    api::PeerProbe,
    runtime::{clock, time::next_tick},
    state::{NodeState, health::Condition, peers::Census},
};

/// How long a node without `cluster.expected_nodes` waits for its first peer before it serves alone.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
const JOIN_POLL: Duration = Duration::from_millis(20);
const WATCH_POLL: Duration = Duration::from_secs(1);
/// How long a wait or a shortfall lasts before it is logged, and the interval at which the line is repeated.
const WAIT_LOG: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(15));
const SHORTFALL_LOG: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));

/// Returns when this node may serve clients. Until then, it refuses those that connect to `listeners`.
pub(super) async fn wait(node: &NodeState, listeners: &[TcpListener], probe: Option<&PeerProbe>) {
    let blocked = BlockedPeer::default();
    let refuse_clients = async {
        // The usual wait is so short that clients are better served late than refused.
        sleep(WAIT_LOG.0).await;
        if node.health.waiting().is_some() { turn_away(node, listeners).await } else { pending().await }
    };
    tokio::select! {
        () = wait_for_peers(node, &blocked) => {}
        () = blocked.watch(node, probe) => {}
        () = refuse_clients => {}
    }
    node.health.set(Condition::Joined, true);
}

async fn wait_for_peers(node: &NodeState, blocked: &BlockedPeer) {
    let (Some(mesh), settings) = (&node.mesh, node.settings().clone()) else { return };
    let (seeds, started) = (&settings.config.cluster.seeds, clock::now());
    // The rules for a DNS name rely on the ordinals of a StatefulSet.
    let has_ordinal = !settings.config.is_instance() || settings.config.is_set_by_operator("cluster.ordinal");
    let uses_dns =
        has_ordinal && seeds.iter().any(|seed| quorum::may_list_all_nodes(seed, &settings.config.cluster.node));
    let mut quorum = Quorum::new(node.node.0, uses_dns, started);
    let (last_size, mut log_at) = (LastSize::read(&settings.config.store), started + WAIT_LOG.0);
    mesh.seek_peers(true);
    while !node.health.is(Condition::Joined) {
        let (census, now) = (Census::of(node), clock::now());
        (0..settings.config.server.shards).for_each(|shard| node.health.beat(shard, now));
        let has_peer = census.present.len() > 1;
        if has_peer && node.health.has_serving_peer() {
            return;
        }
        let (blocked, is_overdue) = (blocked.problem(&census), now >= started + JOIN_TIMEOUT);
        let step = settings.config.is_instance().then(|| instance::next_step(&census, is_overdue, blocked.is_some()));
        if let Some(step) = step.filter(|step| census.configured == 0 || *step == Step::Halt) {
            let why = [census.shortfall(), blocked].into_iter().flatten().reduce(|all, next| format!("{all}; {next}"));
            if may_serve(node, step, why, &mut log_at) {
                return;
            }
        } else if census.configured == 0 {
            if seeds.is_empty() || mesh.view().members.len() > 1 {
                return;
            } else if is_overdue {
                let why = census.shortfall();
                return tracing::warn!(
                    why,
                    "no seed replied; serving alone, which cluster.expected_nodes would prevent"
                );
            }
        } else {
            let Err(why) = quorum.check(&census, last_size.get(census.configured), now) else {
                return tracing::info!(nodes = ?census.present, "forming a cluster");
            };
            if now >= log_at {
                log_at = now + WAIT_LOG.1;
                let remedy = "if the other nodes are lost for good, run `starling bootstrap` on one node";
                tracing::warn!(why, remedy, "not serving clients yet");
            }
            node.health.set_waiting(why);
        }
        sleep(JOIN_POLL).await;
    }
}

/// Reports the step of an instance, and returns whether that ends its wait.
fn may_serve(node: &NodeState, step: Step, why: Option<String>, log_at: &mut Instant) -> bool {
    let Some(why) = why else { return step == Step::Serve };
    if step == Step::Serve {
        tracing::warn!(why, "serving without the other instances; rooms are shared with them once they are reached");
    } else if clock::now() >= *log_at || (step == Step::Halt && node.health.waiting().is_none()) {
        *log_at = clock::now() + WAIT_LOG.1;
        tracing::warn!(why, "not serving clients yet");
    }
    if step == Step::Halt {
        node.health.set_waiting(why);
    }
    step == Step::Serve
}

/// Logs missing nodes and records the size of the cluster, from when this node has joined. Never returns.
pub(super) async fn watch(node: &NodeState) {
    let Some(mesh) = &node.mesh else { return pending().await };
    let mut last_size = LastSize::read(&node.settings().config.store);
    let (mut log, mut full_at) = (ShortfallLog::default(), clock::now());
    loop {
        next_tick(WATCH_POLL).await;
        let (census, now) = (Census::of(node), clock::now());
        if !node.health.is(Condition::Joined) || node.health.is(Condition::Draining) {
            full_at = now;
            continue;
        }
        mesh.seek_peers(census.missing() > 0);
        log.update(census.shortfall(), now);
        // The size shrinks only after a delay, so that a restart of other nodes does not lower it. Nodes that are
        // unreachable but still listed by the seeds are counted.
        let size = census.present.len().max(census.expected());
        if last_size.get(census.configured).is_none_or(|last| size >= last) || now >= full_at + DNS_STALE_MAX {
            full_at = now;
            if census.configured > 0 {
                last_size.set(size, census.configured).await;
            }
        }
    }
}

/// Logs at intervals that expected nodes are still missing, and once when all are present.
#[derive(Default)]
struct ShortfallLog {
    due: Option<Instant>,
    logged: bool,
}

impl ShortfallLog {
    fn update(&mut self, shortfall: Option<String>, now: Instant) {
        let Some(why) = shortfall else {
            if std::mem::take(self).logged {
                tracing::info!("all expected nodes are present");
            }
            return;
        };
        if now >= *self.due.get_or_insert(now + SHORTFALL_LOG.0) {
            *self = ShortfallLog { due: Some(now + SHORTFALL_LOG.1), logged: true };
            tracing::warn!(why, "nodes are missing; they may be serving as a separate cluster");
        }
    }
}

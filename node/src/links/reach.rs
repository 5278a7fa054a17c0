//! Reports the processes that have no link to some instance, whose clients then miss their broadcasts.

use std::{collections::BTreeSet, future::pending, time::Duration};

use super::directory::{self, NodeWorkers};
use crate::{
    runtime::{clock, time::sleep},
    state::{NodeState, health::Condition},
    worker::link::wait,
};

/// A running worker links within this time, so only a link that two rounds miss is reported.
const INTERVAL: Duration = Duration::from_secs(3);
/// The interval while no link is missing, and this node's own links and peers stay the same.
const CALM_INTERVAL: Duration = Duration::from_secs(12);
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const OTHER_CAUSES: &str =
    "a firewall may block that port, a process may hang, or a rotation of the secret has skipped a step";

/// Compares this node's workers with those of its peers. Never returns.
pub(crate) async fn watch(node: &NodeState) {
    if !node.settings().config.is_instance() {
        return pending().await;
    }
    let (mut before, mut log_at) = (BTreeSet::new(), clock::now());
    let (mut links, mut peers, mut due) = (node.workers.subscribe(), Vec::new(), clock::now());
    loop {
        sleep(INTERVAL).await;
        let has_other_peers = std::mem::replace(&mut peers, directory::peers(node)) != peers;
        if !links.borrow_and_update().has_changed() && !has_other_peers && clock::now() < due {
            continue;
        }
        let nodes = directory::report(node).await.nodes;
        let missing = missing_links(&nodes);
        let is_calm = missing.is_empty() && nodes.iter().filter(|it| !it.workers.is_empty()).count() > peers.len();
        due = clock::now() + if is_calm { CALM_INTERVAL } else { Duration::ZERO };
        let is_unreached = |it: &&NodeWorkers| missing.intersection(&before).any(|(at, _)| *at == it.ordinal);
        let unreached: Vec<String> = nodes.iter().filter(is_unreached).map(describe).collect();
        let why = (!unreached.is_empty() && !node.health.is(Condition::Draining)).then(|| {
            format!(
                "processes of other instances have no link to {}, so its clients miss their broadcasts: {}",
                unreached.join(", "),
                overload(&nodes, &missing).as_deref().unwrap_or(OTHER_CAUSES)
            )
        });
        if let Some(why) = why.as_ref().filter(|_| clock::now() >= log_at) {
            log_at = clock::now() + LOG_INTERVAL;
            tracing::warn!("{why}");
        }
        node.health.set_unlinked_workers(why);
        before = missing;
    }
}

/// Each node's number with the ids of the workers that it lacks. A node without any has not started its application.
fn missing_links(nodes: &[NodeWorkers]) -> BTreeSet<(u16, String)> {
    let running = nodes.iter().flat_map(|node| &node.workers).filter(|worker| worker.state != "stopping");
    let running: BTreeSet<&String> = running.map(|worker| &worker.id).collect();
    let mut missing = BTreeSet::new();
    for node in nodes.iter().filter(|node| !node.workers.is_empty()) {
        let lacking = running.iter().filter(|id| node.workers.iter().all(|worker| worker.id != ***id));
        missing.extend(lacking.map(|id| (node.ordinal, (*id).clone())));
    }
    missing
}

/// Describes the longest queueing delay among the workers that lack a link to some node, if it is high. It is a likely
/// cause, because an overloaded worker learns of a new node late.
fn overload(nodes: &[NodeWorkers], missing: &BTreeSet<(u16, String)>) -> Option<String> {
    let lacking = nodes.iter().flat_map(|node| &node.workers).filter(|it| missing.iter().any(|(_, id)| *id == it.id));
    let worker = lacking.max_by_key(|worker| worker.wait_ms)?;
    let time = Duration::from_millis(worker.wait_ms?);
    (time >= wait::BEHIND).then(|| wait::describe(&worker.name, time, worker.slow_event.as_deref()))
}

fn describe(node: &NodeWorkers) -> String {
    format!("{} at TCP port {}", node.node, node.worker_port.unwrap_or(node.admin).port())
}

//! What must hold for the links that the nodes have. Clients may not show these faults, because nodes repair gaps.

use std::sync::Arc;

use super::{
    network::Network,
    plan::{Layout, Ms, NODES, Plan, Scenario},
    worker::Worker,
};
use crate::{metrics::WorkerLinkEnd, worker::link::Link};

/// Every node knows within this time that a worker has missed its ping.
const STALL_NOTICE_TIME: Ms = 4_200;

/// A node knows which workers are paused, and has no link whose carrier was killed.
pub(super) fn faults_are_noticed(plan: &Plan, network: &Network, workers: &[Worker], now: Ms) -> Result<(), String> {
    if !matches!(plan.scenario, Scenario::Pauses | Scenario::Crashes) {
        return Ok(());
    }
    for (node, link) in (0..NODES).flat_map(|node| links_of(network, node).map(move |link| (node, link))) {
        let is_paused = |worker: &Worker| worker.id == link.hello().id && now > worker.stepped_at + STALL_NOTICE_TIME;
        if workers.iter().any(is_paused) && !link.silence().has_missed_ping() {
            return Err(format!("node {node} has not noticed the pause of a worker"));
        }
        if !plan.features.only_udp && link.hello().carrier.is_some_and(|it| network.node(it.0.into()).is_none()) {
            return Err(format!("node {node} has not noticed the exit of a carrier"));
        }
    }
    Ok(())
}

/// Each node has a responsive link to each worker. Under `start` it has no other, and streams end only for a reason.
pub(super) fn all_are_repaired(plan: &Plan, network: &Network, workers: &[Worker]) -> Result<(), String> {
    for node in 0..NODES {
        for worker in workers {
            let problem = match links_of(network, node).find(|link| link.hello().id == worker.id) {
                None => "is missing",
                Some(link) if link.silence().has_missed_ping() => "counts as silent",
                Some(link) => {
                    let is_carried = plan.features.carried && worker.place != node;
                    if !plan.keeps_streams || link.hello().carrier.is_some() == is_carried {
                        continue;
                    }
                    "has the wrong transport"
                }
            };
            return Err(format!("the link of worker {} to node {node} {problem}", worker.number));
        }
        let may_await_timeout = plan.features.layout != Layout::Start || plan.scenario == Scenario::Mixed;
        if !may_await_timeout && links_of(network, node).count() > workers.len() {
            return Err(format!("node {node} still has the link of a worker that has ended"));
        }
        if network
            .node(node)
            .is_some_and(|it| it.context.metrics.worker_links_ended.of(WorkerLinkEnd::Malformed).get() > 0)
        {
            return Err(format!("node {node} has ended a link as malformed"));
        }
    }
    match network.discarded_bytes() {
        bytes @ 1.. if plan.keeps_streams => Err(format!("the carriers have discarded {bytes} bytes")),
        _ => Ok(()),
    }
}

/// Whether any node has a link to the worker.
pub(super) fn is_linked(network: &Network, worker: &Worker) -> bool {
    (0..NODES).flat_map(|node| links_of(network, node)).any(|link| link.hello().id == worker.id)
}

fn links_of(network: &Network, node: usize) -> impl Iterator<Item = Arc<Link>> {
    network.node(node).into_iter().flat_map(|node| node.context.workers.links()).filter(|link| !link.has_ended())
}

//! Ends the links of workers whose machine is gone, long before `workers.timeout`.
//!
//! A machine that loses power closes no connection, and silence alone may be a blocked event loop. So a link ends when
//! its worker has missed a ping and the node on the same machine is down or has just restarted.
//!
//! Invariant: a worker that still sends anything keeps its link.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    net::IpAddr,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::directory::{self, Peer};
use crate::{
    metrics::WorkerLinkEnd,
    platform,
    runtime::{clock, time::next_tick},
    state::NodeState,
    worker::command::Hello,
};

/// The kind of the mesh request.
pub(crate) const KIND: &str = "worker-machine";
const INTERVAL: Duration = Duration::from_millis(500);
/// The shorter interval for querying which machine each peer runs on. It applies while a known peer has stopped
/// running, or has yet to report its machine again.
const QUICK_INTERVAL: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// A worker that falls silent later than this after a node went down has outlived that node.
const SAME_FAULT: Duration = Duration::from_secs(5);

/// What identifies the workers on one node's machine.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Machine {
    /// The processes that the node supervises.
    workers: BTreeSet<String>,
    /// The same in all containers of a machine.
    boot_id: Option<String>,
    #[serde(skip)]
    address: Option<IpAddr>,
    /// When its node went down or was replaced, without having left the cluster.
    #[serde(skip)]
    lost_at: Option<Instant>,
}

impl Machine {
    fn of(node: &NodeState) -> Machine {
        Machine { workers: node.application.worker_ids(), boot_id: platform::boot_id(), ..Machine::default() }
    }

    /// How closely a worker belongs to this node: as its own process, by its address, by its kernel, or with 0 not.
    fn closeness(&self, worker: &Hello) -> u8 {
        if self.workers.contains(&worker.id) {
            3
        } else if worker.addresses.is_some_and(|(remote, _)| Some(remote.to_canonical()) == self.address) {
            2
        } else {
            u8::from(worker.machine.is_some() && worker.machine == self.boot_id)
        }
    }
}

/// The reply to a peer's request.
pub(crate) fn reply(node: &NodeState) -> Option<Vec<u8>> {
    serde_json::to_vec(&Machine::of(node)).ok()
}

/// Keeps the peers' machines known, and ends the links of those that are lost. Never returns.
pub(crate) async fn watch(node: &NodeState) {
    if node.mesh.is_none() || !node.settings().config.workers.enabled {
        return pending().await;
    }
    let (mut machines, mut current) = (BTreeMap::<Peer, Machine>::new(), BTreeSet::<Peer>::new());
    let mut links = node.workers.subscribe();
    loop {
        next_tick(if machines.len() == current.len() { INTERVAL } else { QUICK_INTERVAL }).await;
        let (running, now) = (directory::peers(node), clock::now());
        // A new link may be that of any peer's new process.
        if links.borrow_and_update().has_changed() {
            current.clear();
        }
        machines.retain(|peer, machine| {
            if running.contains(peer) {
                machine.lost_at = None;
                return true;
            }
            current.remove(peer);
            let restarted_at = running.iter().any(|it| it.0 == peer.0).then_some(now);
            machine.lost_at = machine.lost_at.or(node.absences.down_since(peer.0)).or(restarted_at);
            machine.lost_at.is_some_and(|at| now < at + SAME_FAULT)
        });
        if machines.values().any(|machine| machine.lost_at.is_some()) {
            end_lost_links(node, &machines);
        }
        let unknown = running.into_iter().filter(|peer| !current.contains(peer));
        for (peer, machine) in join_all(unknown.map(|peer| request(node, peer))).await.into_iter().flatten() {
            current.insert(peer);
            machines.insert(peer, machine);
        }
    }
}

fn end_lost_links(node: &NodeState, machines: &BTreeMap<Peer, Machine>) {
    let (lost, mut running): (Vec<_>, Vec<_>) = machines.iter().partition(|(_, machine)| machine.lost_at.is_some());
    // A node that is back before its workers have missed a ping does not show that they have survived.
    running.retain(|(peer, _)| lost.iter().all(|(former, _)| former.0 != peer.0));
    for link in node.workers.links().into_iter().filter(|link| link.silence().has_missed_ping()) {
        let worker = link.hello();
        let own = Machine { address: worker.addresses.map(|(_, local)| local.to_canonical()), ..Machine::of(node) };
        if is_closer(worker, lost.iter().map(|it| it.1), running.iter().map(|it| it.1).chain([&own])) {
            link.end(WorkerLinkEnd::Timeout, "the worker is silent, and the node on its machine is down");
        }
    }
}

/// Whether a worker is closer to a lost node than to any that runs. Several nodes can share a machine.
fn is_closer<'a>(
    worker: &Hello,
    lost: impl Iterator<Item = &'a Machine>,
    running: impl Iterator<Item = &'a Machine>,
) -> bool {
    lost.map(|it| it.closeness(worker)).max() > running.map(|it| it.closeness(worker)).max()
}

async fn request(node: &NodeState, peer: Peer) -> Option<(Peer, Machine)> {
    let machine: Machine = node.peer_call(KIND, &[], REQUEST_TIMEOUT).query(peer.0).await.ok()?;
    Some((peer, Machine { address: Some(peer.2.to_canonical()), ..machine }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(worker: &str, host: u8, boot_id: &str) -> Machine {
        Machine {
            workers: [worker.into()].into(),
            boot_id: Some(boot_id.into()),
            address: Some([10, 0, 0, host].into()),
            lost_at: None,
        }
    }

    #[test]
    fn a_worker_is_lost_with_the_node_that_is_closest_to_it() {
        let addresses = Some(([10, 0, 0, 1].into(), [10, 0, 0, 9].into()));
        let worker = Hello { id: "own".into(), machine: Some("a".into()), addresses, ..Hello::default() };
        let rising = [machine("", 2, "b"), machine("", 2, "a"), machine("", 1, "a"), machine("own", 1, "a")];
        for (lost_rank, lost) in rising.iter().enumerate() {
            for (rank, running) in rising.iter().enumerate() {
                assert_eq!(is_closer(&worker, [lost].into_iter(), [running].into_iter()), lost_rank > rank);
            }
        }
    }
}

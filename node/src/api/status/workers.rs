//! Merges the reports that each node gives about its connection to a worker into one status per worker.

use std::{collections::BTreeMap, time::Duration};

use serde::Serialize;

use crate::{
    links::directory::WorkersReport, state::application::lingering::LingeringReport, worker::route::activity::KeyCounts,
};

/// The status of one worker, merged from the reports of all nodes that it is linked to.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Worker {
    pub(crate) id: String,
    pub(crate) name: String,
    /// The worker's state. It is `active` only if every linked node reports `active`.
    pub(crate) state: String,
    /// The number of nodes that the worker is linked to.
    pub(crate) links: usize,
    /// The names of the linked nodes, grouped by the link's transport: `local`, `quic` or `tcp`.
    pub(crate) transports: BTreeMap<String, Vec<String>>,
    pub(crate) connections: usize,
    /// How long the worker's event loop has been blocked: the longest time that any node reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) blocked_ms: Option<u64>,
    /// How many new clients the worker has refused in a row, summed over the nodes at which it seems to refuse all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) refusing: Option<u64>,
    /// The queueing delay of a client's packet for this worker: the longest that any node reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) wait_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) slow_event: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lingering: Option<LingeringReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) keys: Option<KeyCounts>,
}

impl Worker {
    /// All workers, sorted by id.
    pub(crate) fn all(report: &WorkersReport) -> Vec<Worker> {
        let mut workers = BTreeMap::<&str, Worker>::new();
        for (node, link) in report.nodes.iter().flat_map(|node| node.workers.iter().map(move |link| (node, link))) {
            let new = || Worker { id: link.id.clone(), name: link.name.clone(), ..Worker::default() };
            let worker = workers.entry(&link.id).or_insert_with(new);
            if worker.links == 0 || link.state != "active" {
                worker.state.clone_from(&link.state);
            }
            worker.links += 1;
            if let Some(transport) = &link.transport {
                worker.transports.entry(transport.clone()).or_default().push(node.node.clone());
            }
            worker.blocked_ms = worker.blocked_ms.max(link.blocked_ms);
            worker.wait_ms = worker.wait_ms.max(link.wait_ms);
            worker.slow_event = worker.slow_event.take().or_else(|| link.slow_event.clone());
            worker.lingering = worker.lingering.or(link.lingering);
            worker.keys = worker.keys.or(link.keys);
            worker.connections += link.connections;
            if let Some(refused) = link.refusing {
                *worker.refusing.get_or_insert(0) += u64::from(refused);
            }
        }
        workers.into_values().collect()
    }

    pub(super) fn wait(&self) -> Duration {
        Duration::from_millis(self.wait_ms.unwrap_or(0))
    }

    /// The name of the node that supervises this worker's process, if any.
    pub(crate) fn instance(&self) -> Option<&str> {
        self.transports.get("local")?.first().map(String::as_str)
    }
}

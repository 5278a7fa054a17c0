//! Merges the links of each worker, which the nodes report separately.

use std::{collections::BTreeMap, time::Duration};

use serde::Serialize;

use crate::{links::directory::WorkersReport, state::application::lingering::LingeringReport};

/// One worker, over all nodes.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Worker {
    pub(crate) id: String,
    pub(crate) name: String,
    /// `active` only if it is that at every node.
    pub(crate) state: String,
    /// The nodes that it is linked to.
    pub(crate) links: usize,
    /// The names of those nodes by how the link travels: `local`, `quic` or `tcp`.
    pub(crate) transports: BTreeMap<String, Vec<String>>,
    pub(crate) connections: usize,
    /// How long its event loop has been blocked, at the node that it has been linked to for longest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) blocked_ms: Option<u64>,
    /// The new clients that it has refused in a row, if it evidently refuses all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) refusing: Option<u64>,
    /// How long a client's packet waits for it, at the node where that takes longest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) wait_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) slow_event: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lingering: Option<LingeringReport>,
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

    /// The node that supervises it, if one does.
    pub(crate) fn instance(&self) -> Option<&str> {
        self.transports.get("local")?.first().map(String::as_str)
    }
}

//! The workers of a cluster, as `status` and `top` show them.

use std::{collections::BTreeMap, time::Duration};

use serde::Serialize;

use super::admin_client::{self, AdminArgs};
use crate::{
    links::directory::{NodeWorkers, WorkersReport},
    state::application::sharing::{AdapterUse, SharingReport},
    worker::link::wait,
};

/// The workers of a cluster in worker mode.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Summary {
    workers: Vec<Worker>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    instances: Vec<Instance>,
    /// The nodes that refuse clients because no worker is available to them.
    nodes_without_worker: Vec<String>,
    /// Connections that wait for a worker, and those that have moved to another one.
    held: u64,
    moved: u64,
    /// Keys of `workers.route_by` that are open in more than one worker.
    split_keys: u64,
    /// Why automatic rebalances have given up.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unbalanced: Vec<String>,
    #[serde(skip)]
    problems: Vec<String>,
    #[serde(skip)]
    nodes: usize,
}

/// One node under `starling start`.
#[derive(Clone, Debug, Serialize)]
struct Instance {
    node: String,
    #[serde(flatten)]
    application: SharingReport,
}

impl Instance {
    fn line(&self) -> String {
        let Instance { node, application: SharingReport { stock_because, adapter, received, received_ago_s } } = self;
        let Some(AdapterUse { mode, name }) = adapter else {
            return format!("{node}: serves as a stock server, because {}", stock_because.as_deref().unwrap_or("?"));
        };
        let arrivals = match (name, received_ago_s) {
            (None, _) => "the application has no adapter".to_owned(),
            (Some(name), None) => format!("nothing has arrived through {name}"),
            (Some(name), Some(ago)) => format!("{received} message(s) arrived through {name}, the last {ago} s ago"),
        };
        format!("{node}: adapter mode {}; {arrivals}", mode.as_str())
    }
}

/// One worker, over all nodes.
#[derive(Clone, Debug, Default, Serialize)]
struct Worker {
    id: String,
    name: String,
    /// `active` only if it is that at every node.
    state: String,
    /// The nodes that it is linked to.
    links: usize,
    /// The names of those nodes by how the link travels: `local`, `quic` or `tcp`.
    transports: BTreeMap<String, Vec<String>>,
    connections: usize,
    /// How long its event loop has been blocked, at the node that it has been linked to for longest.
    #[serde(skip_serializing_if = "Option::is_none")]
    blocked_ms: Option<u64>,
    /// The new clients that it has refused in a row, if it evidently refuses all.
    #[serde(skip_serializing_if = "Option::is_none")]
    refusing: Option<u64>,
    /// How long a client's packet waits for it, at the node where that takes longest.
    #[serde(skip_serializing_if = "Option::is_none")]
    wait_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    slow_event: Option<String>,
}

impl Worker {
    fn wait(&self) -> Duration {
        Duration::from_millis(self.wait_ms.unwrap_or(0))
    }

    fn describe_wait(&self) -> String {
        wait::describe(&format!("{} ({})", self.id, self.name), self.wait(), self.slow_event.as_deref())
    }
}

/// Fetches the workers. Returns `None` if the node is not in worker mode, or if the request fails.
pub(super) fn fetch(node: &AdminArgs) -> Option<Summary> {
    let report: WorkersReport = admin_client::get(node, "/api/workers").ok()?;
    report.enabled.then(|| Summary::of(report))
}

impl Summary {
    /// Why the application serves as a stock server, if it does.
    pub(super) fn stock_because(&self) -> Option<&str> {
        self.instances.iter().find_map(|instance| instance.application.stock_because.as_deref())
    }

    fn of(report: WorkersReport) -> Summary {
        let (mut workers, mut nodes_without_worker) = (BTreeMap::<String, Worker>::new(), Vec::new());
        let nodes = report.nodes.len();
        let (held, moved) =
            report.nodes.iter().fold((0, 0), |(held, moved), node| (held + node.held, moved + node.moved));
        let problem = |node: &NodeWorkers| Some(format!("{} admits no clients: {}", node.node, node.waiting.as_ref()?));
        let mut problems: Vec<String> = report.nodes.iter().filter_map(problem).collect();
        let split_keys = report.nodes.iter().map(|node| node.split_keys).max().unwrap_or(0);
        if split_keys > 0 {
            problems.push(format!("keys of workers.route_by are open in more than one worker: {split_keys}"));
        }
        problems.extend(report.mixed_modes());
        let unbalanced = report.nodes.iter().filter_map(|node| node.unbalanced.clone()).collect();
        let mut instances = Vec::new();
        for node in report.nodes {
            let is_stock = node.application.as_ref().is_some_and(|it| it.stock_because.is_some());
            instances.extend(node.application.map(|application| Instance { node: node.node.clone(), application }));
            if !is_stock && node.workers.iter().all(|link| link.state == "stopping") {
                nodes_without_worker.push(node.node.clone());
            }
            for link in node.workers {
                let worker = workers.entry(link.id.clone()).or_default();
                if worker.links == 0 || link.state != "active" {
                    worker.state = link.state;
                }
                (worker.id, worker.name) = (link.id, link.name);
                worker.links += 1;
                if let Some(transport) = link.transport {
                    worker.transports.entry(transport).or_default().push(node.node.clone());
                }
                worker.blocked_ms = worker.blocked_ms.max(link.blocked_ms);
                worker.wait_ms = worker.wait_ms.max(link.wait_ms);
                worker.slow_event = worker.slow_event.take().or(link.slow_event);
                worker.connections += link.connections;
                if let Some(refused) = link.refusing {
                    *worker.refusing.get_or_insert(0) += u64::from(refused);
                }
            }
        }
        problems.extend(workers.values().filter_map(|Worker { id, name, refusing, .. }| {
            Some(format!("the worker {id} ({name}) refuses every new client: {} in a row", (*refusing)?))
        }));
        problems.extend(workers.values().filter(|it| it.wait() > wait::OVERLOADED).map(Worker::describe_wait));
        Summary {
            workers: workers.into_values().collect(),
            instances,
            nodes_without_worker,
            held,
            moved,
            split_keys,
            unbalanced,
            problems,
            nodes,
        }
    }

    /// One sentence for each node that running workers have not reached, for split keys, for mixed adapter modes, and
    /// for each worker that refuses all clients or is overloaded.
    pub(super) fn problems(&self) -> Vec<String> {
        self.problems.clone()
    }

    /// A table of the workers, followed by a line about the nodes that have none.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.workers.is_empty() {
            lines.push("WORKER    STATE     NODES  CONNECTIONS  BLOCKED     WAIT  NAME".to_owned());
        }
        for Worker { id, name, state, links, connections, blocked_ms, refusing, wait_ms, .. } in &self.workers {
            let state = if refusing.is_some() { "refusing" } else { state };
            let nodes = format!("{links}/{}", self.nodes);
            let [blocked, wait] = [blocked_ms, wait_ms]
                .map(|ms| ms.map_or_else(|| "-".to_owned(), |ms| format!("{}.{}s", ms / 1_000, ms / 100 % 10)));
            lines.push(format!("{id:<8}  {state:<8}  {nodes:>5}  {connections:>11}  {blocked:>7}  {wait:>7}  {name}"));
        }
        lines.extend(self.workers.iter().filter(|it| it.wait() >= wait::BEHIND).map(Worker::describe_wait));
        lines.extend(self.unbalanced.iter().cloned());
        lines.extend(self.instances.iter().map(Instance::line));
        lines.extend(self.transport_lines());
        if self.held + self.moved > 0 {
            lines.push(format!("connections: {} held for a worker, {} moved between workers", self.held, self.moved));
        }
        if !self.nodes_without_worker.is_empty() {
            lines
                .push(format!("no worker at {}: clients wait, then receive 503", self.nodes_without_worker.join(", ")));
        }
        lines
    }

    /// Counts the links between instances by how they travel. If they differ, it lists those over TCP.
    fn transport_lines(&self) -> Vec<String> {
        let supervised = || self.workers.iter().filter(|worker| worker.transports.contains_key("local"));
        let over = |transport| supervised().filter_map(move |it| Some((&it.id, it.transports.get(transport)?)));
        let [quic, tcp] = ["quic", "tcp"].map(|it| over(it).map(|(_, nodes)| nodes.len()).sum::<usize>());
        let totals = (quic + tcp > 0).then(|| format!("links between instances: {quic} over QUIC, {tcp} over TCP"));
        let exceptions =
            over("tcp").filter(|_| quic > 0).map(|(id, nodes)| format!("  {id} uses TCP to {}", nodes.join(", ")));
        totals.into_iter().chain(exceptions).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn workers_are_summed_over_the_nodes() {
        let link = |state, n| json!({"id": "w", "name": "chat", "state": state, "connections": n, "queued_bytes": 0});
        let node = |name, links| json!({"node": name, "ordinal": 0, "admin": "127.0.0.1:1", "workers": links});
        let nodes = [node("a", vec![link("slow", 2)]), node("b", vec![link("active", 3)]), node("c", vec![])];
        let report = serde_json::from_value(json!({"enabled": true, "nodes": nodes})).unwrap();
        let expected = [
            "WORKER    STATE     NODES  CONNECTIONS  BLOCKED     WAIT  NAME",
            "w         slow        2/3            5        -        -  chat",
            "no worker at c: clients wait, then receive 503",
        ];
        assert_eq!(Summary::of(report).lines(), expected);
    }

    #[test]
    fn a_wait_is_shown_from_a_second_and_is_a_problem_above_ten() {
        let summary = |ms| {
            let link = json!({"id": "w", "name": "chat", "state": "active", "connections": 1, "queued_bytes": 0,
                "wait_ms": ms, "slow_event": "a\u{1b}[2J"});
            let node = json!({"node": "a", "ordinal": 0, "admin": "127.0.0.1:1", "workers": [link]});
            Summary::of(serde_json::from_value(json!({"enabled": true, "nodes": [node]})).unwrap())
        };
        assert_eq!([999, 1_000].map(|ms| summary(ms).lines().len()), [2, 3]);
        assert!(summary(10_000).problems().is_empty());
        let expected =
            r#"packets wait 10.5 s for the worker w (chat), which spends most time on the event "a\u{1b}[2J""#;
        assert_eq!(summary(10_500).problems(), [expected]);
    }
}

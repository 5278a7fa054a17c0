//! The workers of a cluster, as `status` and `top` show them.

use serde::Serialize;

use crate::{
    api::status::{StatusReport, workers::Worker},
    logging::terminal::printable,
    metrics::ProblemKind,
    state::application::sharing::{AdapterUse, SharingReport},
    worker::route::activity::{KeyCounts, RoutingReport},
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
    #[serde(skip_serializing_if = "Option::is_none")]
    routing: Option<RoutingReport>,
    /// Why automatic rebalances have given up.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unbalanced: Vec<String>,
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

impl Summary {
    /// Why the application serves as a stock server, if it does.
    pub(super) fn stock_because(&self) -> Option<&str> {
        self.instances.iter().find_map(|instance| instance.application.stock_because.as_deref())
    }

    /// Summarizes the workers in a status report. `None` outside worker mode.
    pub(super) fn of(StatusReport { workers: report, problems, .. }: &StatusReport) -> Option<Summary> {
        let nodes = || report.nodes.iter();
        let unserved = problems.iter().filter(|problem| problem.is(ProblemKind::NoWorker));
        report.enabled.then(|| Summary {
            workers: Worker::all(report),
            instances: nodes()
                .filter_map(|it| Some(Instance { node: it.node.clone(), application: it.application.clone()? }))
                .collect(),
            nodes_without_worker: unserved.filter_map(|problem| problem.node.clone()).collect(),
            held: nodes().map(|node| node.held).sum(),
            moved: nodes().map(|node| node.moved).sum(),
            split_keys: nodes().map(|node| node.split_keys).max().unwrap_or(0),
            routing: report.routing(),
            unbalanced: nodes().filter_map(|node| node.unbalanced.clone()).collect(),
            nodes: report.nodes.len(),
        })
    }

    /// A table of the workers, followed by lines about their adapters, links and moves.
    pub(super) fn lines(&self) -> Vec<String> {
        let (mut lines, width) = (Vec::new(), self.workers.iter().map(|it| it.state.len()).fold(8, usize::max));
        if !self.workers.is_empty() {
            lines.push(format!("WORKER    {:width$}  NODES  CONNECTIONS  BLOCKED     WAIT  NAME", "STATE"));
        }
        for Worker { id, name, state, links, connections, blocked_ms, refusing, wait_ms, .. } in &self.workers {
            let state = if refusing.is_some() { "refusing" } else { state };
            let nodes = format!("{links}/{}", self.nodes);
            let [blocked, wait] = [blocked_ms, wait_ms]
                .map(|ms| ms.map_or_else(|| "-".to_owned(), |ms| format!("{}.{}s", ms / 1_000, ms / 100 % 10)));
            lines.push(format!(
                "{id:<8}  {state:width$}  {nodes:>5}  {connections:>11}  {blocked:>7}  {wait:>7}  {name}"
            ));
        }
        lines.extend(self.workers.iter().filter_map(|it| Some(it.lingering?.describe(&it.id))));
        lines.extend(self.workers.iter().filter_map(|it| Some(keys_line(&it.id, it.keys?))));
        lines.extend(self.routing.iter().flat_map(RoutingReport::lines).map(printable));
        lines.extend(self.instances.iter().map(Instance::line));
        lines.extend(self.transport_lines());
        if self.held + self.moved > 0 {
            lines.push(format!("connections: {} held for a worker, {} moved between workers", self.held, self.moved));
        }
        lines
    }

    /// Counts the links between instances by how they travel. If they differ, it lists those over TCP.
    fn transport_lines(&self) -> Vec<String> {
        let supervised = || self.workers.iter().filter(|worker| worker.instance().is_some());
        let over = |transport| supervised().filter_map(move |it| Some((&it.id, it.transports.get(transport)?)));
        let [quic, tcp] = ["quic", "tcp"].map(|it| over(it).map(|(_, nodes)| nodes.len()).sum::<usize>());
        let totals = (quic + tcp > 0).then(|| format!("links between instances: {quic} over QUIC, {tcp} over TCP"));
        let exceptions =
            over("tcp").filter(|_| quic > 0).map(|(id, nodes)| format!("  {id} uses TCP to {}", nodes.join(", ")));
        totals.into_iter().chain(exceptions).collect()
    }
}

fn keys_line(worker: &str, KeyCounts { open, idle, forgotten }: KeyCounts) -> String {
    let forgotten = if forgotten > 0 { format!(", {forgotten} forgotten") } else { String::new() };
    format!("keys of {worker}: {open} open, {idle} idle{forgotten}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::api::ClusterReport;

    #[test]
    fn workers_are_summed_over_the_nodes() {
        let link = |state, n| json!({"id": "w", "name": "chat", "state": state, "connections": n, "queued_bytes": 0});
        let node = |name, links| json!({"node": name, "ordinal": 0, "admin": "127.0.0.1:1", "workers": links});
        let nodes = [node("a", vec![link("slow", 2)]), node("b", vec![link("active", 3)]), node("c", vec![])];
        let workers = serde_json::from_value(json!({"enabled": true, "nodes": nodes})).unwrap();
        let report = StatusReport { healthy: true, problems: Vec::new(), cluster: ClusterReport::default(), workers };
        let expected = [
            "WORKER    STATE     NODES  CONNECTIONS  BLOCKED     WAIT  NAME",
            "w         slow        2/3            5        -        -  chat",
        ];
        assert_eq!(Summary::of(&report).unwrap().lines(), expected);
    }
}

//! Decides what is wrong with a cluster. `problems/table.json` has an example of each kind.
//!
//! Invariants:
//! - [`list`] performs no I/O and reads no clock.
//! - A kind always has the same severity.
//! - A state that can be normal for a working service is at most a warning, because a failure would block rolling
//!   updates.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    facts::{self, Facts, NodeFacts, Reply},
    workers::Worker,
};
use crate::{
    api::cluster::{ClusterReport, LinkState, MemberState},
    links::directory::NodeWorkers,
    metrics::{Label as _, ProblemKind as Kind},
    state::{distance, health::Check},
    worker::link::wait,
    worker::route::activity::RoutingReport,
};

/// One thing that is wrong with a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Problem {
    /// A stable word for programs. A later release may add others.
    pub(crate) kind: String,
    /// Whether it makes the cluster unhealthy.
    pub(crate) severity: Severity,
    /// The name of the node that it concerns. Null if it concerns no single node.
    pub(crate) node: Option<String>,
    /// A sentence for people.
    pub(crate) text: String,
    /// When the problem occurred, in Unix milliseconds. Only `worker_crash`, `instance_lost` and `exception` have a
    /// time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) time: Option<u64>,
}

/// How serious a problem is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// The cluster is unhealthy.
    Failure,
    /// The cluster is healthy, but needs attention.
    Warning,
}

impl Severity {
    fn of(kind: Kind) -> Severity {
        match kind {
            Kind::NotReady
            | Kind::StoreClosed
            | Kind::NodesMissing
            | Kind::WorkersUnlinked
            | Kind::NodeDistant
            | Kind::ApplicationDown
            | Kind::BridgeDown
            | Kind::EventsWithheld
            | Kind::NodeDraining
            | Kind::NodeDown
            | Kind::LinkDown
            | Kind::NodeSilent
            | Kind::SplitKeys
            | Kind::KeyCollision
            | Kind::MixedAdapters
            | Kind::WorkerRefusing
            | Kind::WorkerOverloaded
            | Kind::SingleCopy
            | Kind::Unsafe => Severity::Failure,
            // `NoWorker` is only a warning, because separately deployed workers may wait for a healthy cluster before
            // they start.
            Kind::NoWorker
            | Kind::NodeLingering
            | Kind::WorkerBehind
            | Kind::WorkerSlow
            | Kind::Unbalanced
            | Kind::FurtherServer
            | Kind::MovesRefused
            | Kind::SocketsAlternate
            | Kind::WorkerCrash
            | Kind::InstanceLost
            | Kind::Exception => Severity::Warning,
        }
    }
}

impl Problem {
    fn new(kind: Kind, node: Option<&str>, text: String) -> Problem {
        let (severity, node) = (Severity::of(kind), node.map(str::to_owned));
        Problem { kind: kind.as_str().to_owned(), severity, node, text, time: None }
    }

    pub(crate) fn is(&self, kind: Kind) -> bool {
        self.kind == kind.as_str()
    }

    pub(crate) fn is_failure(&self) -> bool {
        self.severity == Severity::Failure
    }

    /// Whether the metric `starling_problems` on `node` counts this problem under `kind`. A problem that a peer counts
    /// in its own metric is left out, so that an alert fires only for the affected node.
    pub(super) fn is_counted_at(&self, node: &str, kind: Kind) -> bool {
        let is_seen_only_by_peers = matches!(kind, Kind::NodeDown | Kind::LinkDown | Kind::NodeSilent);
        self.is(kind) && (is_seen_only_by_peers || self.node.as_ref().is_none_or(|concerned| concerned == node))
    }
}

/// Lists the problems of a cluster: the failures, and then the warnings.
pub(crate) fn list(facts: &Facts) -> Vec<Problem> {
    let Facts { own, cluster, workers, .. } = facts;
    // Report missing nodes and unlinked workers only as the queried node sees them, because the nodes rarely disagree.
    let view = [(Kind::NodesMissing, &own.missing_nodes), (Kind::WorkersUnlinked, &own.unlinked_workers)];
    let view = view.into_iter().filter_map(|(kind, why)| Some(Problem::new(kind, Some(&own.node), why.clone()?)));
    let mut problems = Vec::from_iter(view);
    problems.extend(facts.nodes().flat_map(|node| of_node(node, cluster)));
    problems.extend(of_membership(facts));
    problems.extend(workers.nodes.iter().flat_map(|node| of_links(node, cluster)));
    if let Some(keys @ 1..) = workers.nodes.iter().map(|node| node.split_keys).max() {
        let text = format!("keys of workers.route_by are open in more than one worker: {keys}");
        problems.push(Problem::new(Kind::SplitKeys, None, text));
    }
    problems.extend(
        workers.routing().iter().flat_map(RoutingReport::problems).map(|(kind, text)| Problem::new(kind, None, text)),
    );
    problems.extend(workers.mixed_modes().map(|text| Problem::new(Kind::MixedAdapters, None, text)));
    problems.extend(Worker::all(workers).iter().flat_map(of_worker));
    problems.extend(of_safety(cluster, problems.iter().any(Problem::is_failure)));
    problems.extend(of_faults(facts));
    problems.sort_by_key(|problem| problem.severity);
    problems
}

/// The problems that a node reports about itself.
fn of_node(facts: &NodeFacts, cluster: &ClusterReport) -> Vec<Problem> {
    let NodeFacts { node, failed, withheld, further_servers, .. } = facts;
    let place = if cluster.members.len() > 1 { format!(" (on {node})") } else { String::new() };
    let is_waiting = failed.iter().any(|check| check.name == "joined");
    let of_check = |Check { name, why, .. }: &Check| match (name.as_str(), why) {
        // Skip the failed readiness check `workers`, because `of_links` reports the same problem with more detail.
        ("workers", _) => None,
        ("listening", _) if is_waiting => None,
        // A draining node fails its readiness probe before its peers see it as draining. Report it here only until
        // then.
        ("not_draining", _) => cluster.is_alive(node).then(|| (Kind::NodeDraining, format!("{node} is draining"))),
        ("not_lingering", _) => Some((Kind::NodeLingering, format!("{node} finishes its clients before it stops"))),
        ("store_open", Some(why)) => Some((Kind::StoreClosed, format!("{node} cannot write history: {why}"))),
        ("joined", Some(why)) => Some((Kind::NodesMissing, format!("{why}{place}"))),
        ("application", Some(why)) => Some((Kind::ApplicationDown, format!("{why}{place}"))),
        ("bridge", Some(why)) => {
            Some((Kind::BridgeDown, format!("the bridge has no connection to Redis: {why}{place}")))
        }
        (_, Some(why)) => Some((Kind::NotReady, format!("{node} is not ready: {why}"))),
        (_, None) => Some((Kind::NotReady, format!("{node} is not ready: it fails the check `{name}`"))),
    };
    let mut found = Vec::from_iter(failed.iter().filter_map(of_check));
    found.extend(facts.is_distant.then(|| (Kind::NodeDistant, format!("{}{place}", distance::DESCRIPTION))));
    found.extend(withheld.iter().map(|why| (Kind::EventsWithheld, format!("{why}{place}"))));
    found.extend(further_servers.iter().map(|path| {
        let text = format!(
            "the further Socket.IO server at {path} is a stock server, so it still needs sticky sessions, and an \
             adapter such as that for Redis to share its rooms{place}"
        );
        (Kind::FurtherServer, text)
    }));
    found.into_iter().map(|(kind, text)| Problem::new(kind, Some(node), text)).collect()
}

/// The problems that the queried node sees in its peers.
fn of_membership(Facts { cluster, peers, .. }: &Facts) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut add = |kind, node: &str, text| problems.push(Problem::new(kind, Some(node), text));
    for member in cluster.members.iter().filter(|member| member.state != MemberState::Alive && !member.left) {
        let kind = if member.state == MemberState::Draining { Kind::NodeDraining } else { Kind::NodeDown };
        add(kind, &member.node, format!("{} is {}", member.node, member.state.as_str()));
    }
    for link in cluster.links.iter().filter(|link| link.state != LinkState::Up) {
        add(Kind::LinkDown, &link.node, format!("the link to {} is {}", link.node, link.state.as_str()));
    }
    let without_reply = peers.iter().filter(|(_, reply)| matches!(reply, Reply::Silent)).map(|(node, _)| node);
    let silent: BTreeSet<&String> = cluster.silent.iter().chain(without_reply).collect();
    for node in &silent {
        add(Kind::NodeSilent, node, format!("{node} did not answer"));
    }
    problems
}

/// The problems of one node's links to the workers.
fn of_links(report: &NodeWorkers, cluster: &ClusterReport) -> impl Iterator<Item = Problem> {
    let NodeWorkers { node, waiting, unbalanced, workers, application, .. } = report;
    let is_stock = application.as_ref().is_some_and(|it| it.stock_because.is_some());
    let has_worker = workers.iter().any(|link| !matches!(link.state.as_str(), "stopping" | "job"));
    let lacks_worker = !is_stock && !has_worker && cluster.is_alive(node);
    let found = [
        (Kind::WorkersUnlinked, waiting.as_ref().map(|why| format!("{node} admits no clients: {why}"))),
        (Kind::NoWorker, lacks_worker.then(|| format!("no worker at {node}: clients wait, then receive 503"))),
        (Kind::Unbalanced, unbalanced.clone()),
    ];
    found.into_iter().filter_map(|(kind, text)| Some(Problem::new(kind, Some(node), text?)))
}

fn of_worker(worker: &Worker) -> impl Iterator<Item = Problem> {
    let (label, time) = (format!("{} ({})", worker.id, worker.name), worker.wait());
    let refusing = worker.refusing.map(|clients| {
        (Kind::WorkerRefusing, format!("the worker {label} refuses every new client: {clients} in a row"))
    });
    let late = if time >= wait::BEHIND {
        let kind = if time > wait::OVERLOADED { Kind::WorkerOverloaded } else { Kind::WorkerBehind };
        Some((kind, wait::describe(&label, time, worker.slow_event.as_deref())))
    } else {
        (worker.state == "slow").then(|| (Kind::WorkerSlow, format!("the worker {label} is blocked or overloaded")))
    };
    refusing.into_iter().chain(late).map(|(kind, text)| Problem::new(kind, worker.instance(), text))
}

/// Returns a problem if the cluster cannot safely lose a node. Clusters of one or two nodes never can, and are exempt.
/// Nodes that have left still count towards the size, so that a rolling restart of three nodes pauses.
fn of_safety(cluster: &ClusterReport, has_other_failure: bool) -> Option<Problem> {
    let alive = cluster.members.iter().filter(|member| member.state == MemberState::Alive).count();
    let left = cluster.members.iter().filter(|member| member.state != MemberState::Alive && member.left).count();
    let why = cluster.unsafe_because.as_ref().filter(|_| cluster.copies >= 2 && alive + left >= 3)?;
    if let (slots @ 1.., 3..) = (cluster.single_copy_slots, alive) {
        let text = format!("not safe to lose a node: {slots} slots have a single copy");
        return Some(Problem::new(Kind::SingleCopy, None, text));
    }
    // Omit this problem if there is another failure, which is usually its cause.
    (!has_other_failure).then(|| Problem::new(Kind::Unsafe, None, format!("not safe to lose a node: {why}")))
}

/// The problems for recent worker crashes, lost instances and exceptions. A crash names no node, because every node
/// records the same crash.
fn of_faults(all: &Facts) -> Vec<Problem> {
    let problem =
        |kind, node, facts::Fault { time, text }| Problem { time: Some(time), ..Problem::new(kind, node, text) };
    let crashes = facts::newest(all.nodes().flat_map(|node| node.crashes.iter().cloned()));
    let instances = facts::newest(all.nodes().flat_map(|node| node.lost_instances.iter().cloned()));
    let mut problems = Vec::from_iter(crashes.into_iter().map(|it| problem(Kind::WorkerCrash, None, it)));
    problems.extend(instances.into_iter().map(|it| problem(Kind::InstanceLost, None, it)));
    for fault in facts::newest(all.nodes().flat_map(|node| node.exceptions.iter().cloned())) {
        let has_it =
            |node: &&NodeFacts| node.exceptions.iter().any(|it| (it.time, &it.text) == (fault.time, &fault.text));
        let node = all.nodes().find(has_it).map(|node| node.node.as_str());
        problems.push(problem(Kind::Exception, node, fault));
    }
    problems
}

#[cfg(test)]
mod tests;

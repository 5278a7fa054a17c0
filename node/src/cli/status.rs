//! `starling status`: prints the cluster's health. Its exit code makes it usable as a check.
//!
//! Healthy means that the contacted node is ready and misses no expected node, that every member and link it knows is
//! up or has left gracefully, and that a cluster large enough to survive the loss of a node can currently do so. Any
//! other result comes with its reasons.

use std::fmt::Write;

use super::admin_client::{self, AdminArgs, AdminError};
use super::{Exit, print_line, workers};
use crate::api::{ClusterReport, LinkState, MemberReport, OpenReport};

/// Fetches the state of the cluster and of its workers, with the problems of both.
pub(super) fn examine(node: &AdminArgs) -> Result<(ClusterReport, Option<workers::Summary>, Vec<String>), AdminError> {
    let (ready, status) = fetch(node)?;
    let workers = workers::fetch(node);
    let mut complaints = problems(&ready, &status);
    complaints.extend(workers.iter().flat_map(workers::Summary::problems));
    Ok((status, workers, complaints))
}

pub(super) fn run(node: &AdminArgs) -> Result<Exit, AdminError> {
    let (status, workers, complaints) = examine(node)?;
    if node.json {
        let healthy = complaints.is_empty();
        let mut json = serde_json::json!({ "healthy": healthy, "complaints": complaints, "cluster": status });
        if let Some(workers) = workers {
            json["workers"] = serde_json::json!(workers);
        }
        print_line(json);
    } else {
        if let Some(workers) = workers {
            print_line(format_args!("{}\n", workers.lines().join("\n")));
        }
        if let relays @ [_, ..] = &status.relays.lines()[..] {
            print_line(format_args!("{}\n", relays.join("\n")));
        }
        print_line(table(&status, &complaints).trim_end());
    }
    Ok(if complaints.is_empty() { Exit::Ok } else { Exit::Unhealthy })
}

/// The result of a node's readiness probe.
#[derive(Clone, Debug, Default)]
pub(super) struct Readiness {
    ready: bool,
    /// Why the node waits for peers, or which nodes it misses.
    peers: Option<String>,
    /// What is wrong with the application of `starling start`.
    application: Option<String>,
    /// Why the bridge has no connection to Redis.
    bridge: Option<String>,
    /// Why old events are withheld.
    history: Option<String>,
}

impl Readiness {
    /// A ready node that misses no peer.
    #[cfg(test)]
    pub(super) const READY: Readiness =
        Readiness { ready: true, peers: None, application: None, bridge: None, history: None };
}

/// Fetches the node's readiness and its view of the cluster.
pub(super) fn fetch(node: &AdminArgs) -> Result<(Readiness, ClusterReport), AdminError> {
    let response = admin_client::get_without_key(node.address()?, "/readyz")?;
    let body: serde_json::Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let checks = body["checks"].as_array().into_iter().flatten();
    let why = |name: &str| Some(checks.clone().find(|check| check["name"] == name)?["why"].as_str()?.to_owned());
    let (peers, application) = (why("joined").or_else(|| why("peers")), why("application"));
    Ok((
        Readiness {
            ready: response.status.is_success(),
            peers,
            application,
            bridge: why("bridge"),
            history: why("history"),
        },
        admin_client::get(node, "/api/cluster")?,
    ))
}

/// Lists the cluster's problems, one sentence each.
pub(super) fn problems(readiness: &Readiness, report: &ClusterReport) -> Vec<String> {
    let mut problems = Vec::new();
    if !readiness.ready {
        problems.push("the asked node is not ready".to_owned());
    }
    problems.extend(readiness.peers.iter().chain(&readiness.application).chain(&readiness.history).cloned());
    problems.extend(readiness.bridge.iter().map(|why| format!("the bridge has no connection to Redis: {why}")));
    for member in report.members.iter().filter(|member| !member.is_healthy()) {
        problems.push(format!("{} is {}", member.node, member.state.as_str()));
    }
    for link in report.links.iter().filter(|link| link.state != LinkState::Up) {
        problems.push(format!("the link to {} is {}", link.node, link.state.as_str()));
    }
    problems.extend(report.silent.iter().map(|node| format!("{node} did not answer")));
    // A cluster of one or two nodes can never lose a node safely, so that is not reported. A three-node cluster with
    // one node missing is reported, because a rolling restart must then pause.
    if let (true, Some(why)) = (problems.is_empty() && report.could_lose_one(), &report.unsafe_because) {
        problems.push(format!("not safe to lose a node: {why}"));
    }
    problems
}

fn verdict(problems: &[String]) -> String {
    if problems.is_empty() { "HEALTHY".to_owned() } else { format!("DEGRADED: {}", problems.join("; ")) }
}

fn table(report: &ClusterReport, problems: &[String]) -> String {
    let mut out = String::new();
    let widest = |cell: fn(&MemberReport) -> usize| report.members.iter().map(cell).max().unwrap_or(0);
    let (name, place) = (widest(|m| m.node.len()).max(4), widest(|m| address(m).len()).max(7));
    // Writing to a string cannot fail.
    let _ = writeln!(
        out,
        "{:name$}  STATE     VERSION  {:place$}     GENERATION  CONNECTIONS  SLOTS  OWNED  REPLICA  SYNCING  WITNESS  LINK",
        "NODE", "ADDRESS"
    );
    for member in &report.members {
        let link = report.links.iter().find(|link| link.node == member.node);
        let link = link.map_or_else(|| "-".to_owned(), |link| format!("{} {} us", link.state.as_str(), link.rtt_us));
        let number = |number: Option<u64>| number.map_or_else(|| "?".to_owned(), |number| number.to_string());
        let open = |part: fn(&OpenReport) -> u32| number(member.open.as_ref().map(part).map(u64::from));
        let _ = writeln!(
            out,
            "{:name$}  {:<8}  {:<7}  {:place$}  {:>13}  {:>11}  {:>5}  {:>5}  {:>7}  {:>7}  {:>7}  {link}",
            member.node,
            member.condition(),
            member.version.as_deref().unwrap_or("?"),
            address(member),
            member.generation,
            number(member.connections),
            member.slots,
            open(|open| open.owned),
            open(|open| open.replica),
            open(|open| open.syncing),
            open(|open| open.witness),
        );
    }
    for (zone, nodes) in &report.zones.zones {
        let _ = writeln!(out, "zone {zone}: {}", nodes.join(", "));
    }
    if !report.zones.zones.is_empty() {
        let safe =
            report.zones.zone_unsafe_because.as_ref().map_or_else(|| "yes".to_owned(), |why| format!("no: {why}"));
        let _ = writeln!(out, "safe to lose a zone: {safe}");
    }
    let safe = match &report.unsafe_because {
        None if report.safe_to_lose_one => "yes".to_owned(),
        None => "no".to_owned(),
        Some(why) => format!("no: {why}"),
    };
    let _ = writeln!(out, "safe to lose a node: {safe}");
    let _ = writeln!(out, "{}", verdict(problems));
    out
}

fn address(member: &MemberReport) -> &str {
    member.address.as_deref().unwrap_or("-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{LinkReport, MemberState};

    fn member(node: &str, ordinal: u16, state: MemberState) -> MemberReport {
        MemberReport {
            state,
            connections: Some(7),
            address: Some(format!("10.0.0.{ordinal}:3002")),
            version: Some("0.1.0".to_owned()),
            open: Some(OpenReport { owned: 3, replica: 2, syncing: 1, witness: 4, single_copy: 0 }),
            ..MemberReport::alive(node, ordinal)
        }
    }

    fn two() -> ClusterReport {
        ClusterReport {
            members: vec![member("node-0", 0, MemberState::Alive), member("node-1", 1, MemberState::Alive)],
            links: vec![LinkReport { node: "node-1".to_owned(), rtt_us: 210, state: LinkState::Up }],
            view: 3,
            ..ClusterReport::default()
        }
    }

    #[test]
    fn a_ready_node_with_healthy_members_and_links_is_healthy() {
        assert_eq!(problems(&Readiness::READY, &two()), Vec::<String>::new());
        assert!(table(&two(), &[]).ends_with("HEALTHY\n"));
    }

    #[test]
    fn a_cluster_of_three_is_healthy_only_while_it_can_lose_a_node() {
        let mut report = two();
        report.members.push(member("node-2", 2, MemberState::Alive));
        report.copies = 2;
        report.members[0].open = Some(OpenReport::default());
        assert_eq!(
            problems(&Readiness::READY, &report.clone().summarize()),
            ["not safe to lose a node: replicas of 2 slots are still being filled"]
        );
        report.members.iter_mut().for_each(|member| member.open = Some(OpenReport::default()));
        let safe = report.clone().summarize();
        assert_eq!(problems(&Readiness::READY, &safe), Vec::<String>::new());
        assert!(table(&safe, &[]).contains("safe to lose a node: yes\n"));
        report.members.truncate(2);
        let two = report.summarize();
        assert_eq!(problems(&Readiness::READY, &two), Vec::<String>::new());
        assert!(
            table(&two, &[]).contains("safe to lose a node: no: that needs three live nodes, and the cluster has 2\n")
        );
    }

    #[test]
    fn a_node_that_left_is_listed_but_only_a_failed_node_is_a_problem() {
        let mut report = two();
        report.members.push(MemberReport { left: true, ..member("node-2", 2, MemberState::Down) });
        report.members.push(member("node-3", 3, MemberState::Down));
        assert_eq!(problems(&Readiness::READY, &report), ["node-3 is down"]);
        assert!(table(&report, &[]).contains("node-2  left  "));
    }

    #[test]
    fn nodes_may_leave_as_long_as_the_others_are_safe() {
        let of = |alive: u16| {
            let well = |ordinal| MemberReport {
                open: Some(OpenReport::default()),
                ..member("a", ordinal, MemberState::Alive)
            };
            let left = MemberReport { left: true, open: None, ..member("b", alive, MemberState::Down) };
            let members = (0..alive).map(well).chain([left]).collect();
            problems(&Readiness::READY, &ClusterReport { members, copies: 2, ..ClusterReport::default() }.summarize())
        };
        assert_eq!(of(3), Vec::<String>::new());
        assert_eq!(of(2), ["not safe to lose a node: that needs three live nodes, and the cluster has 2"]);
    }

    #[test]
    fn every_problem_is_reported() {
        let mut report = two();
        report.members[1].state = MemberState::Suspect;
        report.members[1].connections = None;
        report.members[1].open = None;
        report.links[0].state = LinkState::Down;
        report.silent = vec!["node-1".to_owned()];
        let complaints = problems(&Readiness::default(), &report);
        let expected =
            ["the asked node is not ready", "node-1 is suspect", "the link to node-1 is down", "node-1 did not answer"];
        assert_eq!(complaints, expected);
        let table = table(&report, &complaints);
        let row = "node-1  suspect   0.1.0    10.0.0.1:3002              1            ?   1365      ?        ?        ?        ?  down 210 us";
        assert!(table.contains(row), "{table}");
        assert!(table.contains("7   1365      3        2        1        4  -\n"), "{table}");
        assert!(table.contains("DEGRADED: the asked node is not ready; node-1 is suspect"), "{table}");
    }

    #[test]
    fn a_stopped_node_is_unreachable_and_a_bad_address_is_a_usage_error() {
        let admin_args = AdminArgs::at;
        let status = |node: AdminArgs| node.exit_code(run(&node));
        assert_eq!(status(admin_args("http://127.0.0.1:1")), Exit::Unreachable);
        assert_eq!(status(admin_args("nonsense")), Exit::Usage);
    }
}

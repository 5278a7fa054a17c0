//! The data for the demo page's diagram of the cluster: process states from the supervisor, and cluster state from the
//! nodes.
//!
//! Invariants:
//! - Nodes are polled only while a page is open, and by one task however many pages are open.
//! - A dead process is shown as dead immediately. The other nodes' view of it follows when they report it.
//! - A value that no node reported is `null`, never zero or healthy.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::nodes::{Nodes, Process, State};
use super::plan::Plan;
use crate::{
    api::{ClusterReport, LinkReport, LinkState, MemberState, PlacementReport, SeatsReport},
    cli::admin_client,
};

/// Minimum interval between polls of the nodes.
const PERIOD: Duration = Duration::from_millis(250);

/// The result of the last poll: each node's cluster report (`None` if it did not reply) and the room's placement.
#[derive(Clone, Debug, Default)]
pub(super) struct Reports {
    pub(super) reports: Vec<Option<ClusterReport>>,
    pub(super) placement: Option<PlacementReport>,
}

/// The response to `GET /api/status`.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct View {
    /// The room of the demo.
    room: String,
    nodes: Vec<NodeView>,
    links: Vec<LinkView>,
    /// The room's owner, replica and witness.
    seats: SeatsReport,
    epoch: Option<String>,
    /// Whether the replica is in sync; `None` if no node reported it.
    replica_whole: Option<bool>,
    /// Whether every node is serving, so that one may be killed.
    may_kill: bool,
    /// Whether every node reports that the cluster can safely lose a node.
    safe: bool,
    /// The reason if `safe` is false.
    unsafe_because: Option<String>,
}

#[derive(Debug, PartialEq, Serialize)]
struct NodeView {
    name: String,
    /// The URL that the node's clients connect to.
    url: String,
    process: State,
    pid: Option<u32>,
    kills: u32,
    /// Milliseconds until the killed node is restarted.
    back_in_ms: Option<u64>,
    /// The node's membership state as another node reports it.
    member: Option<MemberState>,
    clients: Option<u64>,
}

#[derive(Debug, PartialEq, Serialize)]
struct LinkView {
    from: String,
    to: String,
    state: LinkState,
    /// Round trip in microseconds.
    rtt_us: u64,
}

/// Polls the nodes whenever a page requests the status, and publishes their reports.
pub(super) async fn poll_on_demand(
    plan: Arc<Plan>,
    nodes: Arc<Nodes>,
    room: String,
    refresh: Arc<Notify>,
    latest: watch::Sender<Reports>,
) {
    loop {
        refresh.notified().await;
        let processes = nodes.all();
        latest.send_replace(poll_all(&plan, &processes, &room).await);
        tokio::time::sleep(PERIOD).await;
    }
}

async fn poll_all(plan: &Plan, processes: &[Process], room: &str) -> Reports {
    let mut requests = JoinSet::new();
    let serving = (0..).zip(processes).filter(|(_, process)| process.state == State::Serving).map(|(index, _)| index);
    let mut placement = None;
    for index in serving {
        let url = plan.admin_url(index);
        placement.get_or_insert_with(|| (url.clone(), format!("/api/rooms/{room}")));
        requests.spawn_blocking(move || (usize::from(index), get_json(&url, "/api/cluster")));
    }
    // Any node can report the placement, because it queries all the others.
    let placement = placement.map(|(url, path)| tokio::task::spawn_blocking(move || get_json(&url, &path)));
    let mut reports = vec![None; processes.len()];
    while let Some(response) = requests.join_next().await {
        if let Ok((index, report)) = response {
            reports[index] = report;
        }
    }
    let placement = match placement {
        Some(response) => response.await.ok().flatten(),
        None => None,
    };
    Reports { reports, placement }
}

fn get_json<T: DeserializeOwned>(url: &str, path: &str) -> Option<T> {
    let response = admin_client::get_without_key(url, path).ok().filter(|response| response.status == 200)?;
    serde_json::from_slice(&response.body).ok()
}

/// Builds the view from the process states and the latest reports.
pub(super) fn compose(plan: &Plan, room: &str, processes: &[Process], latest: &Reports, now: Instant) -> View {
    let reports = || latest.reports.iter().flatten();
    let alive = |name: &str| {
        let process = (0..).zip(processes).find(|(index, _)| Plan::name(*index) == name);
        process.is_some_and(|(_, process)| process.state == State::Serving)
    };
    let node = |(index, process): (u16, &Process)| {
        let name = Plan::name(index);
        let others = latest.reports.iter().enumerate().filter(|(other, _)| *other != usize::from(index));
        let row = |report: &ClusterReport| report.members.iter().find(|member| member.node == name).cloned();
        let own = latest.reports.get(usize::from(index)).and_then(Option::as_ref).and_then(row);
        NodeView {
            url: plan.url(index),
            process: process.state,
            pid: process.pid,
            kills: process.kills,
            back_in_ms: process.restart_at.map(|at| millis(at.saturating_duration_since(now))),
            member: others.filter_map(|(_, report)| report.as_ref()).find_map(row).map(|member| member.state),
            clients: own.filter(|_| process.state == State::Serving).and_then(|member| member.connections),
            name,
        }
    };
    let may_kill = processes.iter().all(|process| process.state == State::Serving);
    let missing = latest.reports.len() < processes.len() || latest.reports.iter().any(Option::is_none);
    let reason = reports().find_map(|report| report.unsafe_because.clone());
    let silent = || missing.then(|| "not every node answers".to_owned());
    let unsafe_because = reason.or_else(silent);
    let placement = latest.placement.clone().unwrap_or_default();
    let seat = |name: Option<String>| name.filter(|name| alive(name));
    View {
        room: room.to_owned(),
        nodes: (0..).zip(processes).map(node).collect(),
        links: links(&latest.reports, alive),
        seats: SeatsReport {
            owner: seat(placement.owner),
            replica: seat(placement.replica),
            witness: seat(placement.witness),
        },
        epoch: placement.epoch,
        replica_whole: placement.replica_whole,
        may_kill,
        safe: unsafe_because.is_none(),
        unsafe_because,
    }
}

/// Lists each link once, as its lower-numbered node reports it. Links of dead processes are omitted.
fn links(reports: &[Option<ClusterReport>], alive: impl Fn(&str) -> bool) -> Vec<LinkView> {
    let mut links = Vec::new();
    for (index, report) in (0..).zip(reports) {
        let from = Plan::name(index);
        let Some(report) = report else { continue };
        let later =
            |link: &&LinkReport| (index + 1..).map(Plan::name).take(reports.len()).any(|name| name == link.node);
        for link in report.links.iter().filter(later).filter(|link| alive(&link.node) && alive(&from)) {
            let LinkReport { node: to, rtt_us, state } = link.clone();
            links.push(LinkView { from: from.clone(), to, state, rtt_us });
        }
    }
    links
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::MemberReport;
    use crate::cli::DevArgs;
    use crate::runtime::clock;

    fn plan() -> Plan {
        Plan::new(DevArgs { nodes: 3, port: 3000, data_dir: "data".into(), workers: false, upstream: None }).unwrap()
    }

    fn process(state: State) -> Process {
        Process { state, pid: Some(7), kills: 0, restart_at: None }
    }

    fn report(own: u16) -> ClusterReport {
        let member = |index: u16| MemberReport {
            connections: Some(u64::from(index) + 10),
            ..MemberReport::alive(&Plan::name(index), index)
        };
        let link = |index: u16| LinkReport { node: Plan::name(index), rtt_us: 250, state: LinkState::Up };
        let links = (0..3).filter(|index| *index != own).map(link).collect();
        ClusterReport { members: (0..3).map(member).collect(), links, ..ClusterReport::default() }
    }

    fn healthy_reports() -> Reports {
        let placement = PlacementReport {
            owner: Some("node-2".to_owned()),
            replica: Some("node-0".to_owned()),
            witness: Some("node-1".to_owned()),
            epoch: Some("e".to_owned()),
            ..PlacementReport::default()
        };
        Reports { reports: (0..3).map(|index| Some(report(index))).collect(), placement: Some(placement) }
    }

    #[test]
    fn a_healthy_cluster_shows_each_link_once_and_the_replica_set() {
        let view = compose(&plan(), "demo", &[process(State::Serving); 3], &healthy_reports(), clock::now());
        let ends: Vec<_> = view.links.iter().map(|link| format!("{} {}", link.from, link.to)).collect();
        assert_eq!(ends, ["node-0 node-1", "node-0 node-2", "node-1 node-2"]);
        assert_eq!(view.seats.owner.as_deref(), Some("node-2"));
        assert_eq!((view.may_kill, view.safe, view.unsafe_because), (true, true, None));
        assert_eq!((view.nodes[1].clients, view.nodes[1].member), (Some(11), Some(MemberState::Alive)));
    }

    #[test]
    fn a_dead_process_has_no_links_role_or_clients_despite_stale_reports() {
        let now = clock::now();
        let killed =
            Process { state: State::Killed, pid: None, kills: 1, restart_at: Some(now + Duration::from_secs(3)) };
        let processes = [process(State::Serving), process(State::Serving), killed];
        let view = compose(&plan(), "demo", &processes, &healthy_reports(), now);
        assert_eq!(view.links.len(), 1);
        assert_eq!((&view.seats.owner, view.seats.replica.as_deref()), (&None, Some("node-0")));
        assert_eq!((view.nodes[2].clients, view.nodes[2].back_in_ms, view.may_kill), (None, Some(3_000), false));
    }

    #[test]
    fn missing_reports_are_not_shown_as_safe() {
        let view = compose(&plan(), "demo", &[process(State::Serving); 3], &Reports::default(), clock::now());
        assert_eq!((view.safe, view.unsafe_because.as_deref()), (false, Some("not every node answers")));
        let mut latest = healthy_reports();
        latest.reports[1] = None;
        let view = compose(&plan(), "demo", &[process(State::Serving); 3], &latest, clock::now());
        assert!(!view.safe);
        assert_eq!(view.nodes[1].clients, None);
    }
}

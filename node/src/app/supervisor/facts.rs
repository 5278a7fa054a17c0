//! Handles an application process's report about one of its HTTP servers. This module adds the facts that only the
//! supervisor has, and lets `placement` decide whether the node listens on that server's address instead.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{
    group::Processes,
    placement::{Command, Placement, Server, place},
};
use crate::{
    config::{AdapterMode, NodeConfig},
    platform,
    state::NodeState,
};

/// Text that identifies the command line of a child process of Uvicorn, or of Gunicorn if it sets process titles.
const CHILD_MARKS: [&str; 2] = ["from multiprocessing", "gunicorn: "];

/// One of the application's HTTP servers, as Starling's preload code in that process describes it.
#[derive(Deserialize)]
pub(super) struct Report {
    pid: u32,
    /// Whether the reporting process is a child of Gunicorn or Uvicorn.
    #[serde(default)]
    has_siblings: bool,
    #[serde(flatten)]
    server: Server,
}

/// Decides whether the node listens in place of the reported HTTP server, and returns the reply line. This changes no
/// state: the process acts on the reply with further requests.
pub(super) async fn reply(node: &NodeState, processes: Option<Processes>, report: Report) -> String {
    let Report { pid, has_siblings, mut server } = report;
    let command = command(node);
    if let Some(processes) = processes.filter(|_| command.needs_worker.is_some()) {
        let leader = processes.leader();
        server.is_alone = processes.inspect(move |pids| is_only_program(pid, has_siblings, leader, pids)).await;
    }
    match place(&server, &command) {
        Placement::Worker => "worker\n".to_owned(),
        Placement::AwaitSocketIo => "wait\n".to_owned(),
        Placement::Aside => "aside\n".to_owned(),
        Placement::Test => "test\n".to_owned(),
        Placement::Stock(reason) | Placement::Refuse(reason) => {
            format!("stock {}\n", reason.replace(char::is_control, " "))
        }
    }
}

pub(super) fn command(node: &NodeState) -> Command {
    let config = &node.settings().config;
    let mut held = node.application.ports().numbers();
    held.extend(config.has_public_client_port().then_some(config.server.listen.port()));
    Command {
        needs_worker: feature_that_needs_a_worker(config),
        is_in_cluster: config.has_mesh(),
        port: config.launch.as_ref().and_then(|launch| launch.port),
        held,
    }
}

pub(super) fn feature_that_needs_a_worker(config: &NodeConfig) -> Option<&'static str> {
    let launch = config.launch.as_ref()?;
    let features = [
        (launch.processes > 1, "--workers"),
        (launch.recover, "--recover"),
        (launch.resume, "--resume"),
        (launch.adapter.is_some_and(|mode| mode != AdapterMode::Keep), "--adapter"),
        (config.has_mesh(), "a cluster"),
        (config.server.tls.cert.is_some(), "server.tls"),
        (!config.workers.history.is_empty(), "workers.history"),
        (config.replay.is_on(), "--replay"),
        (!config.replay.retain.is_empty(), "--retain"),
    ];
    features.into_iter().find_map(|(is_requested, feature)| is_requested.then_some(feature))
}

/// Whether the process `pid` is the only program in the process group `pids`. Its ancestors and the group's `leader` do
/// not count, nor do its sibling server processes if `has_siblings` is set.
fn is_only_program(pid: u32, has_siblings: bool, leader: u32, pids: &[u32]) -> bool {
    let mut parents: BTreeMap<u32, u32> = pids.iter().filter_map(|it| Some((*it, platform::parent_of(*it)?))).collect();
    // If `pid` is not listed, it has left the process group, as happens under a process manager.
    let Some(parent) = parents.remove(&pid) else { return false };
    let mut ancestor = parent;
    while let Some(next) = parents.remove(&ancestor) {
        ancestor = next;
    }
    parents.remove(&leader);
    let line = |pid| platform::arguments_of(pid).join(" ");
    let is_sibling = |(pid, its_parent): (&u32, &u32)| {
        let own = line(*pid);
        *its_parent == parent && (own == line(parent) || CHILD_MARKS.iter().any(|mark| own.contains(mark)))
    };
    parents.iter().all(|other| has_siblings && is_sibling(other))
}

//! Ends an instance of a cluster whose application listens without the worker package.
//!
//! The application would reply to the readiness probe itself, and then serve rooms of its own.
//!
//! Invariant: a process that does not listen, such as a migration, is left alone. So is any other program than Node.js
//! and Python, and with the variable `PORT` a process that listens on another port.

use std::{net::SocketAddr, time::Duration};

use socket2::Type;
use tokio::time::{Instant, sleep};

use super::{exclusive::INSPECTOR_PORT, group::Processes, preload, stock, workers::Workers};
use crate::{
    platform::{self, OpenFile},
    state::NodeState,
};

/// The pause between two checks is this share of the execution's age, because some applications never get a worker.
const AGE_PER_PAUSE: u32 = 200;
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Completes when the execution has a worker, or has been refused. `port` is the value of its `PORT`.
pub(super) async fn watch(node: &NodeState, processes: Processes, workers: Workers<'_>, port: Option<u16>) {
    let (members, start) = (workers.members(), Instant::now());
    let is_undecided = || members.all().is_empty() && members.site().bindings().is_empty();
    while node.mesh.is_some() && node.settings().config.is_start() && is_undecided() {
        sleep((start.elapsed() / AGE_PER_PAUSE).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        let loaded = members.site().loaded();
        let reports = loaded.len();
        if let Some(reason) = processes.inspect(move |pids| find(pids, &loaded, port)).await
            && members.site().loaded().len() == reports
            && is_undecided()
        {
            members.site().refuse(stock::refusal("a cluster", reason));
            return;
        }
    }
}

/// The reason for which a process that serves lacks the package. `loaded` are those that have it in another way.
fn find(pids: &[u32], loaded: &[u32], port: Option<u16>) -> Option<&'static str> {
    // A forked child of Python has the package of its parent, and sends no report.
    let may_be_forked = pids.iter().any(|pid| loaded.contains(pid));
    pids.iter().filter(|pid| !loaded.contains(pid)).find_map(|pid| {
        let absence = preload::absence_in(*pid).filter(|absence| !(absence.is_python && may_be_forked))?;
        let is_for_visitors = |address: SocketAddr| match port {
            Some(port) => address.port() == port,
            None => absence.is_accident && !is_private(address),
        };
        listeners(*pid).any(is_for_visitors).then_some(absence.reason)
    })
}

fn listeners(pid: u32) -> impl Iterator<Item = SocketAddr> {
    platform::open_files(&[pid]).into_iter().filter_map(|file| match file {
        OpenFile::Socket(address, kind) => (kind == Type::STREAM).then_some(address),
        OpenFile::SharedListener(address) => Some(address),
        OpenFile::Locked(_) => None,
    })
}

/// Whether this is an inspector, or may be the port that a bundled worker package has opened for the node.
fn is_private(address: SocketAddr) -> bool {
    let is_assigned = platform::ephemeral_ports().is_some_and(|ports| ports.contains(&address.port()));
    address.port() == INSPECTOR_PORT || (is_assigned && address.ip().to_canonical().is_loopback())
}

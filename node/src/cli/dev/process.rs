//! Supervises one node's process: its output, its readiness and the signals sent to it.
//!
//! Invariants:
//! - A kill is a real SIGKILL. The next process is a fresh start on the same data directory.
//! - Only a node that the demo killed is restarted, and only while the command runs.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::nodes::{Nodes, RESTART_DELAY, State};
use super::plan::Plan;
use crate::cli::{admin_client, print_error};

/// Interval between readiness checks of a starting node.
const READY_POLL: Duration = Duration::from_millis(100);

/// The supervisor's target state for all nodes. It only advances.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Run,
    Stop,
    Kill,
}

/// A node's index and exit status. The status is `None` if the command stopped while the node was not running.
pub(super) type NodeExit = (u16, Option<io::Result<ExitStatus>>);

/// Runs a node until it exits, and restarts it whenever the demo kills it.
pub(super) async fn supervise_node(
    plan: Arc<Plan>,
    nodes: Arc<Nodes>,
    index: u16,
    mut phase: watch::Receiver<Phase>,
) -> NodeExit {
    let mut lines = JoinSet::new();
    loop {
        let outcome = match start(&plan, index) {
            Ok(mut child) => {
                nodes.set_state(index, State::Starting, child.id());
                lines.spawn(copy(Plan::name(index), child.stderr.take()));
                wait_for_exit(&plan, &nodes, index, child, &mut phase).await
            }
            Err(error) => Err(error),
        };
        // The process's pipe is closed now. Print the remaining output.
        while lines.join_next().await.is_some() {}
        if nodes.state(index) != Some(State::Killed) {
            nodes.set_state(index, State::Ended, None);
            return (index, Some(outcome));
        }
        nodes.set_state(index, State::Killed, None);
        let (name, seconds) = (Plan::name(index), RESTART_DELAY.as_secs());
        let how = outcome.map_or_else(|error| error.to_string(), |status| status.to_string());
        print_error(format_args!("{name} was killed for the demo ({how}), it starts again in {seconds} s"));
        if stopped_within(RESTART_DELAY, &mut phase).await {
            nodes.set_state(index, State::Ended, None);
            return (index, None);
        }
    }
}

fn start(plan: &Plan, index: u16) -> io::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    // A node's standard output has only its address, and this command prints those of all nodes.
    command.args(plan.arguments(index)).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    command.envs(plan.environment());
    command.process_group(0).kill_on_drop(true).spawn()
}

/// Waits for the process to exit. Meanwhile records when it becomes ready, and forwards stop and kill requests as
/// signals.
async fn wait_for_exit(
    plan: &Plan,
    nodes: &Nodes,
    index: u16,
    mut child: Child,
    phase: &mut watch::Receiver<Phase>,
) -> io::Result<ExitStatus> {
    let mut kills = nodes.kills(index);
    let ready = ready(plan, index);
    tokio::pin!(ready);
    let mut starting = true;
    loop {
        // Every arm is cancel safe; `ready` is pinned outside the loop.
        tokio::select! {
            status = child.wait() => return status,
            () = &mut ready, if starting => {
                starting = false;
                nodes.set_state(index, State::Serving, child.id());
            }
            Ok(()) = kills.changed() => send(&child, Signal::KILL),
            Ok(()) = phase.changed() => {
                let asked = *phase.borrow_and_update();
                match asked {
                    Phase::Run => {}
                    Phase::Stop => send(&child, Signal::TERM),
                    Phase::Kill => send(&child, Signal::KILL),
                }
            }
        }
    }
}

fn send(child: &Child, signal: Signal) {
    // `id` is `None` once the process was reaped, so the signal cannot reach a reused pid.
    let pid = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
    if let Some(pid) = pid {
        // Ignore a failure: the process may have just exited, which is the signal's purpose.
        let _ = kill_process(pid, signal);
    }
}

/// Waits for `time` or until the command is stopping. Returns whether it is stopping.
async fn stopped_within(time: Duration, phase: &mut watch::Receiver<Phase>) -> bool {
    let stop = phase.wait_for(|phase| *phase != Phase::Run);
    tokio::time::timeout(time, stop).await.is_ok()
}

/// Copies a node's output to standard error, with the node's name before each line.
async fn copy(name: String, pipe: Option<impl AsyncRead + Unpin>) {
    let Some(pipe) = pipe else { return };
    let mut reader = BufReader::new(pipe);
    let mut line = Vec::new();
    while reader.read_until(b'\n', &mut line).await.is_ok_and(|read| read > 0) {
        print_error(format_args!("{name} | {}", String::from_utf8_lossy(&line).trim_end()));
        line.clear();
    }
}

/// Returns once the node reports ready. Never returns otherwise.
async fn ready(plan: &Plan, index: u16) {
    loop {
        let url = plan.admin_url(index);
        let asked = tokio::task::spawn_blocking(move || admin_client::probe(&url, "/readyz")).await;
        if matches!(asked, Ok(Ok(true))) {
            return;
        }
        tokio::time::sleep(READY_POLL).await;
    }
}

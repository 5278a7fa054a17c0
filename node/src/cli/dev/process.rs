//! One node's process from its start to its end: its lines, whether it is ready, and the signals that it is sent.
//!
//! Invariants:
//! - A kill is SIGKILL to the process, nothing gentler and nothing simulated; the next process is a fresh start on the same
//!   data.
//! - Only a node that the demo killed is started again, and only while the command runs.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::nodes::{ABSENCE, Nodes, State};
use super::plan::Plan;
use crate::cli::{admin_client, complain};

/// How often a node that starts is asked whether it is ready.
const READY_POLL: Duration = Duration::from_millis(100);

/// What is asked of the nodes; only ever moves forward.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Run,
    Stop,
    Kill,
}

/// How a node ended; `None` if it was asked to stop while it was not running.
pub(super) type End = (u16, Option<io::Result<ExitStatus>>);

/// Runs a node until it ends, again and again if the demo kills it.
pub(super) async fn attend(plan: Arc<Plan>, nodes: Arc<Nodes>, index: u16, mut phase: watch::Receiver<Phase>) -> End {
    let mut lines = JoinSet::new();
    loop {
        let outcome = match start(&plan, index) {
            Ok(mut child) => {
                nodes.note(index, State::Starting, child.id());
                lines.spawn(copy(Plan::name(index), child.stdout.take()));
                lines.spawn(copy(Plan::name(index), child.stderr.take()));
                live(&plan, &nodes, index, child, &mut phase).await
            }
            Err(error) => Err(error),
        };
        // Its pipes are closed now: print what is left in them.
        while lines.join_next().await.is_some() {}
        if nodes.state(index) != Some(State::Killed) {
            nodes.note(index, State::Ended, None);
            return (index, Some(outcome));
        }
        nodes.note(index, State::Killed, None);
        let (name, seconds) = (Plan::name(index), ABSENCE.as_secs());
        let how = outcome.map_or_else(|error| error.to_string(), |status| status.to_string());
        complain(format_args!("{name} was killed for the demo ({how}), it starts again in {seconds} s"));
        if stopped_within(ABSENCE, &mut phase).await {
            nodes.note(index, State::Ended, None);
            return (index, None);
        }
    }
}

fn start(plan: &Plan, index: u16) -> io::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(plan.arguments(index)).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.process_group(0).kill_on_drop(true).spawn()
}

/// Waits for the process to end, notes when it is ready, and passes on what it is asked.
async fn live(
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
        // All are cancel safe; `ready` is pinned outside the loop.
        tokio::select! {
            status = child.wait() => return status,
            () = &mut ready, if starting => {
                starting = false;
                nodes.note(index, State::Serving, child.id());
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
    // `id` is there until the process was waited for, so this can meet no stranger.
    let pid = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
    if let Some(pid) = pid {
        // It may have ended in this moment, which is what we want anyway.
        let _ = kill_process(pid, signal);
    }
}

/// Waits this long, or until the command is to stop. Returns whether it is.
async fn stopped_within(time: Duration, phase: &mut watch::Receiver<Phase>) -> bool {
    let stop = phase.wait_for(|phase| *phase != Phase::Run);
    tokio::time::timeout(time, stop).await.is_ok()
}

/// Copies a node's lines to our standard error, each with its name in front.
async fn copy(name: String, pipe: Option<impl AsyncRead + Unpin>) {
    let Some(pipe) = pipe else { return };
    let mut reader = BufReader::new(pipe);
    let mut line = Vec::new();
    while reader.read_until(b'\n', &mut line).await.is_ok_and(|read| read > 0) {
        complain(format_args!("{name} | {}", String::from_utf8_lossy(&line).trim_end()));
        line.clear();
    }
}

/// Returns when the node said that it is ready; never, if it does not.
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

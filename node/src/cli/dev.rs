//! `starling dev`: runs a cluster of real processes on this machine from one terminal, with a demo page.
//!
//! Invariants:
//! - Every node is this executable running `serve`. Nothing is simulated, so killing a node is a real failure.
//! - Each node has its own process group. Ctrl-C therefore reaches it only once, as a SIGTERM from this supervisor.
//! - A node that exits on its own is reported, and the others keep running. The command ends when all nodes have
//!   exited.
//! - The demo lives only in this command, not in the node, so it cannot be left enabled in production.

mod demo;
mod nodes;
mod plan;
mod process;
mod view;

use std::sync::Arc;
use std::time::Duration;

use crate::runtime::{self, clock, echo::Echo};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{DevArgs, Exit, print_error, print_line};
use nodes::Nodes;
use plan::Plan;
use process::{NodeExit, Phase};

/// How long nodes may take to stop before they are killed. This is longer than a drain.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn run(arguments: DevArgs) -> anyhow::Result<Exit> {
    let plan = Plan::new(arguments)?;
    plan.prepare()?;
    let runtime = runtime::single_threaded()?;
    let exit = runtime.block_on(supervise(Arc::new(plan)));
    // A request to a node may still be blocking a helper thread. Do not wait for it.
    runtime.shutdown_background();
    exit
}

async fn supervise(plan: Arc<Plan>) -> anyhow::Result<Exit> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    // Stop the nodes on SIGHUP too: the terminal was closed, and they would otherwise keep running.
    let mut hangup = signal(SignalKind::hangup())?;
    let (phase, _) = watch::channel(Phase::Run);
    let nodes = Arc::new(Nodes::new(plan.nodes));
    print_line(format_args!("starting {} node(s), data in {}, Ctrl-C stops them", plan.nodes, plan.dir.display()));
    // Dropping this `JoinSet` aborts the demo server's tasks.
    let mut services = JoinSet::new();
    let demo = demo::serve(&plan, &nodes, &mut services).await;
    let mut running = JoinSet::new();
    for index in 0..plan.nodes {
        running.spawn(process::supervise_node(plan.clone(), nodes.clone(), index, phase.subscribe()));
    }
    let mut exit = Exit::Ok;
    let ready = nodes.all_serve();
    let stop_timeout = tokio::time::sleep(Duration::MAX);
    tokio::pin!(ready, stop_timeout);
    let (mut waiting, mut echo) = (true, Echo::default());
    // Every arm is cancel safe: receivers, joins, and futures pinned outside the loop.
    loop {
        tokio::select! {
            () = &mut ready, if waiting => {
                waiting = false;
                print_line(plan.welcome(demo));
            }
            Some(_) = interrupt.recv() => if echo.is_new(clock::now()) {
                advance(&phase);
            },
            Some(_) = terminate.recv() => advance(&phase),
            Some(_) = hangup.recv() => advance(&phase),
            () = &mut stop_timeout => {
                print_error("some nodes did not stop in time; killing them");
                phase.send_replace(Phase::Kill);
                stop_timeout.set(tokio::time::sleep(Duration::MAX));
                continue;
            }
            ended = running.join_next() => match ended {
                Some(ended) => {
                    if !report_exit(&ended?, *phase.borrow()) {
                        exit = Exit::Failed;
                    }
                    continue;
                }
                None => break,
            },
        }
        if *phase.borrow() == Phase::Stop {
            waiting = false;
            stop_timeout.set(tokio::time::sleep(STOP_TIMEOUT));
        }
    }
    Ok(exit)
}

fn advance(phase: &watch::Sender<Phase>) {
    phase.send_modify(|phase| *phase = if *phase == Phase::Run { Phase::Stop } else { Phase::Kill });
}

/// Reports a node's exit unless this command requested it and it was clean. Returns `false` if the exit was a failure.
fn report_exit(ended: &NodeExit, phase: Phase) -> bool {
    let (index, status) = ended;
    let name = Plan::name(*index);
    match status {
        None => true,
        Some(Ok(status)) if status.success() && phase != Phase::Run => true,
        Some(Ok(status)) => {
            print_error(format_args!("{name} ended: {status}"));
            // `starling drain` ends a node on purpose.
            status.success()
        }
        Some(Err(error)) => {
            print_error(format_args!("{name} was lost: {error}"));
            false
        }
    }
}

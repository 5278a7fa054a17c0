//! `starling dev`: a cluster of real processes on this machine, one command, one terminal, and a demo of it.
//!
//! Invariants:
//! - Every node is this executable with `serve`: nothing is simulated, and killing one is a fair experiment.
//! - Nodes run in process groups of their own, so that Ctrl-C reaches them once, through us, and as SIGTERM.
//! - A node that ends by itself is reported and the others go on; the command ends when all have ended.
//! - The demo is part of this command alone: a node has nothing of it, so that nothing of it can be left on anywhere else.

mod demo;
mod nodes;
mod plan;
mod process;
mod view;

use std::sync::Arc;
use std::time::Duration;

use crate::util::runtime;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{DevArgs, Exit, complain, say};
use nodes::Nodes;
use plan::Plan;
use process::{End, Phase};

/// How long nodes may take to stop before they are killed: longer than a drain, shorter than patience.
const STOP_PATIENCE: Duration = Duration::from_secs(15);

pub(super) fn run(arguments: DevArgs) -> Exit {
    match run_nodes(arguments) {
        Ok(exit) => exit,
        Err(error) => {
            complain(format_args!("error: {error:#}"));
            Exit::Failed
        }
    }
}

fn run_nodes(arguments: DevArgs) -> anyhow::Result<Exit> {
    let plan = Plan::new(arguments)?;
    plan.prepare()?;
    let runtime = runtime::single_threaded()?;
    let exit = runtime.block_on(supervise(Arc::new(plan)));
    // A question to a node may still wait for its answer on a helper thread; nobody needs it any more.
    runtime.shutdown_background();
    exit
}

async fn supervise(plan: Arc<Plan>) -> anyhow::Result<Exit> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    // The terminal was closed; nodes would go on without it.
    let mut hangup = signal(SignalKind::hangup())?;
    let (phase, _) = watch::channel(Phase::Run);
    let nodes = Arc::new(Nodes::new(plan.nodes));
    say(format_args!("starting {} node(s), data in {}, Ctrl-C stops them", plan.nodes, plan.dir.display()));
    // Dropped at the end, which ends what is in it.
    let mut services = JoinSet::new();
    let demo = demo::serve(&plan, &nodes, &mut services).await;
    let mut running = JoinSet::new();
    for index in 0..plan.nodes {
        running.spawn(process::attend(plan.clone(), nodes.clone(), index, phase.subscribe()));
    }
    let mut exit = Exit::Ok;
    let ready = nodes.all_serve();
    let patience = tokio::time::sleep(Duration::MAX);
    tokio::pin!(ready, patience);
    let mut waiting = true;
    // Every arm may be dropped and polled again: receivers, joins, and futures pinned outside the loop.
    loop {
        tokio::select! {
            () = &mut ready, if waiting => {
                waiting = false;
                say(plan.welcome(demo));
            }
            Some(_) = interrupt.recv() => advance(&phase),
            Some(_) = terminate.recv() => advance(&phase),
            Some(_) = hangup.recv() => advance(&phase),
            () = &mut patience => {
                complain("some nodes do not stop, killing them");
                phase.send_replace(Phase::Kill);
                patience.set(tokio::time::sleep(Duration::MAX));
                continue;
            }
            ended = running.join_next() => match ended {
                Some(ended) => {
                    if !reported_as_well(&ended?, *phase.borrow()) {
                        exit = Exit::Failed;
                    }
                    continue;
                }
                None => break,
            },
        }
        if *phase.borrow() == Phase::Stop {
            waiting = false;
            patience.set(tokio::time::sleep(STOP_PATIENCE));
        }
    }
    Ok(exit)
}

fn advance(phase: &watch::Sender<Phase>) {
    phase.send_modify(|phase| *phase = if *phase == Phase::Run { Phase::Stop } else { Phase::Kill });
}

/// Tells that a node ended, unless it was asked to and did so in order. Returns whether all is well.
fn reported_as_well(ended: &End, phase: Phase) -> bool {
    let (index, status) = ended;
    let name = Plan::name(*index);
    match status {
        None => true,
        Some(Ok(status)) if status.success() && phase != Phase::Run => true,
        Some(Ok(status)) => {
            complain(format_args!("{name} ended: {status}"));
            false
        }
        Some(Err(error)) => {
            complain(format_args!("{name} was lost: {error}"));
            false
        }
    }
}

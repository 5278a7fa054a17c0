//! `chaos stop`: suspends a node with SIGSTOP for some seconds, then resumes it with SIGCONT.
//!
//! Invariant: stale state of the resumed node must never reach a client. The checks are the same as for a kill.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use rustix::process::Signal;
use tokio::time::sleep;

use crate::clock;
use crate::harness::{Harness, Options};
use crate::kill::{ROLES, affected_rooms, choose};
use crate::round::Fault;

/// Options of `chaos stop`.
#[derive(Clone, Debug, Args)]
pub(crate) struct StopArgs {
    /// Rounds of a burst and a suspension.
    #[arg(long, default_value_t = 9)]
    rounds: u32,
    /// Durations of the suspensions in milliseconds, used in turn.
    #[arg(long, value_delimiter = ',', default_values_t = [1_000, 2_500, 5_000, 9_000, 15_000])]
    lengths: Vec<u64>,
    #[command(flatten)]
    options: Options,
}

/// Runs `chaos stop`. Returns true if every round passed its checks.
pub(crate) async fn run(args: StopArgs) -> Result<bool> {
    let (mut harness, _) = Harness::start(args.options, 3, 3, None).await?;
    for turn in 0..args.rounds {
        let round = harness.begin(|_, _| true).await?;
        let replica_sets = harness.replica_sets().await?;
        let role = ROLES[turn as usize % ROLES.len()];
        let (victim, what) = choose(&mut harness, &replica_sets, role)?;
        let length = args.lengths.get(turn as usize % args.lengths.len().max(1)).copied().unwrap_or(1_000);
        sleep(Duration::from_millis(harness.rng.u64(200..2000))).await;
        harness.wait_healthy().await?;
        let at = clock::now_ns();
        round.state.mark(&format!("SIGSTOP {what}"));
        harness.cluster.signal(victim, Signal::STOP)?;
        sleep(Duration::from_millis(length)).await;
        round.state.mark("SIGCONT");
        harness.cluster.signal(victim, Signal::CONT)?;
        // Give the node time to detect that it was suspended.
        sleep(Duration::from_secs(1)).await;
        let what = format!("suspended {what} for {length} ms");
        let fault = Fault { what, at, affected: affected_rooms(&replica_sets, victim), ..Fault::default() };
        harness.end(round, fault).await?;
    }
    harness.finish().await
}

//! `chaos kill` and `chaos stop`: SIGKILL, or SIGSTOP and later SIGCONT, to a node during a burst of acked publishes.
//!
//! Invariants: the owner, the replica and the witness of a random room are hit in turn; the cluster is healthy again
//! before each fault; the checks are the same for both, so stale state of a resumed node must never reach a client.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use rustix::process::Signal;
use tokio::time::sleep;

use crate::cluster::ReplicaSet;
use crate::harness::{Harness, Options};
use crate::round::{Fault, Round};

/// Options of `chaos kill`.
#[derive(Clone, Debug, Args)]
pub(crate) struct KillArgs {
    /// Rounds of a burst, a kill and a restart.
    #[arg(long, default_value_t = 20)]
    rounds: u32,
    #[command(flatten)]
    options: Options,
}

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

/// Runs `chaos kill`. Returns true if every round passed its checks.
pub(crate) async fn run(args: KillArgs) -> Result<bool> {
    let (mut harness, formed) = Harness::start(args.options, 3, 3, None).await?;
    println!("three nodes formed a cluster in {:.1} s", formed.as_secs_f64());
    for turn in 0..args.rounds {
        let (round, victim, fault) = begin(&mut harness, turn).await?;
        round.state.mark(&format!("kill -9 {}", fault.what));
        harness.cluster.kill(victim).await?;
        let dead = harness.rng.u64(2000..4000);
        sleep(Duration::from_millis(dead)).await;
        harness.start_node(victim, &round)?;
        harness.end(round, Fault { what: format!("killed {}, down for {dead} ms", fault.what), ..fault }).await?;
    }
    harness.finish().await
}

/// Runs `chaos stop`. Returns true if every round passed its checks.
pub(crate) async fn stop(args: StopArgs) -> Result<bool> {
    let (mut harness, _) = Harness::start(args.options, 3, 3, None).await?;
    for (turn, &length) in (0..args.rounds).zip(args.lengths.iter().cycle()) {
        let (round, victim, fault) = begin(&mut harness, turn).await?;
        round.state.mark(&format!("SIGSTOP {}", fault.what));
        harness.cluster.signal(victim, Signal::STOP)?;
        sleep(Duration::from_millis(length)).await;
        round.state.mark("SIGCONT");
        harness.cluster.signal(victim, Signal::CONT)?;
        // Give the node time to detect that it was suspended.
        sleep(Duration::from_secs(1)).await;
        harness.end(round, Fault { what: format!("suspended {} for {length} ms", fault.what), ..fault }).await?;
    }
    harness.finish().await
}

/// Begins a test round and waits until its fault is due. Returns the round, the index of the node to kill or suspend,
/// and a description of the fault.
async fn begin(harness: &mut Harness, turn: u32) -> Result<(Round, usize, Fault)> {
    let round = harness.begin(|_, _| true).await?;
    let replica_sets = harness.replica_sets().await?;
    let room = harness.rng.choice(&harness.rooms).cloned().context("there are no rooms")?;
    let ReplicaSet { owner, replica, witness } = replica_sets[&room];
    let (role, victim) = [("owner", owner), ("replica", replica), ("witness", witness)][turn as usize % 3];
    let victim = victim.with_context(|| format!("{room} has no {role}"))?;
    sleep(Duration::from_millis(harness.rng.u64(200..2000))).await;
    // Inject the fault only into a healthy cluster, because only then is delivery guaranteed when a node is lost.
    harness.wait_healthy().await?;
    let what = format!("{} ({role} of {room})", harness.cluster.name(victim));
    Ok((round, victim, Fault::now(&what, &affected_rooms(&replica_sets, victim))))
}

/// The rooms for which a node is the owner or the replica.
pub(crate) fn affected_rooms(replica_sets: &BTreeMap<String, ReplicaSet>, node: usize) -> BTreeSet<String> {
    let has = |replica_set: &ReplicaSet| [replica_set.owner, replica_set.replica].contains(&Some(node));
    replica_sets.iter().filter(|(_, replica_set)| has(replica_set)).map(|(room, _)| room.clone()).collect()
}

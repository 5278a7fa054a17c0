//! `chaos kill`: SIGKILL to a node during a burst of acked publishes.
//!
//! Invariant: the owner, the replica and the witness of a random room are killed in turn; the cluster is healthy again
//! before each kill.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use tokio::time::sleep;

use crate::clock;
use crate::cluster::ReplicaSet;
use crate::harness::{Harness, Options};
use crate::round::Fault;

/// Options of `chaos kill`.
#[derive(Clone, Debug, Args)]
pub(crate) struct KillArgs {
    /// Rounds of a burst, a kill and a restart.
    #[arg(long, default_value_t = 20)]
    rounds: u32,
    #[command(flatten)]
    options: Options,
}

/// The role of the node to kill. Successive rounds cycle through this list.
pub(crate) const ROLES: [&str; 3] = ["owner", "replica", "witness"];

/// Runs `chaos kill`. Returns true if every round passed its checks.
pub(crate) async fn run(args: KillArgs) -> Result<bool> {
    let (mut harness, formed) = Harness::start(args.options, 3, 3, None).await?;
    println!("three nodes formed a cluster in {:.1} s", formed.as_secs_f64());
    for turn in 0..args.rounds {
        let round = harness.begin(|_, _| true).await?;
        let replica_sets = harness.replica_sets().await?;
        let role = ROLES[turn as usize % ROLES.len()];
        let (victim, what) = choose(&mut harness, &replica_sets, role)?;
        sleep(Duration::from_millis(harness.rng.u64(200..2000))).await;
        // Wait first: delivery is guaranteed only if the cluster is healthy when it loses a node.
        harness.wait_healthy().await?;
        let at = clock::now_ns();
        round.state.mark(&format!("kill -9 {what}"));
        harness.cluster.kill(victim).await?;
        let dead = harness.rng.u64(2000..4000);
        sleep(Duration::from_millis(dead)).await;
        harness.start_node(victim, &round)?;
        let what = format!("killed {what}, down for {dead} ms");
        let fault = Fault { what, at, affected: affected_rooms(&replica_sets, victim), ..Fault::default() };
        harness.end(round, fault).await?;
    }
    harness.finish().await
}

/// Returns the node that has this role for a random room, and a description of it.
pub(crate) fn choose(
    harness: &mut Harness,
    replica_sets: &BTreeMap<String, ReplicaSet>,
    role: &str,
) -> Result<(usize, String)> {
    let room = harness.rng.choice(&harness.rooms).cloned().context("there are no rooms")?;
    let ReplicaSet { owner, replica, witness } = replica_sets[&room];
    let victim = match role {
        "owner" => owner,
        "replica" => replica,
        _ => witness,
    };
    let victim = victim.with_context(|| format!("{room} has no {role}"))?;
    Ok((victim, format!("{} ({role} of {room})", harness.cluster.name(victim))))
}

/// The rooms for which a node is the owner or the replica.
pub(crate) fn affected_rooms(replica_sets: &BTreeMap<String, ReplicaSet>, node: usize) -> BTreeSet<String> {
    let has = |replica_set: &ReplicaSet| [replica_set.owner, replica_set.replica].contains(&Some(node));
    replica_sets.iter().filter(|(_, replica_set)| has(replica_set)).map(|(room, _)| room.clone()).collect()
}

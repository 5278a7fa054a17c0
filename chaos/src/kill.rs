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
use crate::cluster::Triple;
use crate::round::Fault;
use crate::test::{Options, Test};

/// Options of `chaos kill`.
#[derive(Clone, Debug, Args)]
pub(crate) struct KillArgs {
    /// Rounds of a burst, a kill and a restart.
    #[arg(long, default_value_t = 20)]
    rounds: u32,
    #[command(flatten)]
    options: Options,
}

/// The roles of the killed node, in round order.
const PARTS: [&str; 3] = ["owner", "replica", "witness"];

/// Runs the rounds. Returns true if every round was clean.
pub(crate) async fn run(args: KillArgs) -> Result<bool> {
    let (mut test, formed) = Test::start(args.options, 3, 3, None).await?;
    println!("three nodes formed a cluster in {:.1} s", formed.as_secs_f64());
    for turn in 0..args.rounds {
        let round = test.begin(|_, _| true).await?;
        let triples = test.triples().await?;
        let part = PARTS[turn as usize % PARTS.len()];
        let (victim, what) = choose(&mut test, &triples, part)?;
        sleep(Duration::from_millis(test.dice.between(200, 2000))).await;
        // The guarantees cover the loss of one node from a healthy cluster.
        test.whole().await?;
        let at = clock::now_ns();
        round.stage.mark(&format!("kill -9 {what}"));
        test.cluster.kill(victim).await?;
        let dead = test.dice.between(2000, 4000);
        sleep(Duration::from_millis(dead)).await;
        test.cluster.start(victim)?;
        let what = format!("killed {what}, down for {dead} ms");
        let fault = Fault { what, at, affected: touched(&triples, victim), ..Fault::default() };
        test.end(round, fault).await?;
    }
    test.finish().await
}

/// Returns the node that has this role for a random room, and a description of it.
pub(crate) fn choose(test: &mut Test, triples: &BTreeMap<String, Triple>, part: &str) -> Result<(usize, String)> {
    let room = test.dice.pick(&test.rooms).cloned().context("there are no rooms")?;
    let Triple { owner, replica, witness } = triples[&room];
    let victim = match part {
        "owner" => owner,
        "replica" => replica,
        _ => witness,
    };
    let victim = victim.with_context(|| format!("{room} has no {part}"))?;
    Ok((victim, format!("{} ({part} of {room})", test.cluster.name(victim))))
}

/// The rooms for which a node is the owner or the replica.
pub(crate) fn touched(triples: &BTreeMap<String, Triple>, node: usize) -> BTreeSet<String> {
    let has = |triple: &Triple| [triple.owner, triple.replica].contains(&Some(node));
    triples.iter().filter(|(_, triple)| has(triple)).map(|(room, _)| room.clone()).collect()
}

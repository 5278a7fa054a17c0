//! `chaos cut` and `chaos loss`: network partitions and packet loss between nodes. Packets are dropped silently.
//!
//! Invariants: clients keep their connections. During a partition the minority side publishes to only half of the
//! rooms: the other rooms must keep their epoch, and those written on both sides must get a second one.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use tokio::time::{Instant, sleep};

use crate::harness::{Harness, Options};
use crate::network::Network;
use crate::round::Fault;

/// Options of `chaos cut`.
#[derive(Clone, Debug, Args)]
pub(crate) struct PartitionArgs {
    /// Number of partitions; the nodes are isolated in turn.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Duration of each partition in seconds.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    #[command(flatten)]
    options: Options,
}

/// Options of `chaos loss`.
#[derive(Clone, Debug, Args)]
pub(crate) struct LossArgs {
    /// Percentage of packets to drop.
    #[arg(long, default_value_t = 20)]
    percent: u32,
    /// Duration of the packet loss in seconds.
    #[arg(long, default_value_t = 120)]
    seconds: u64,
    #[command(flatten)]
    options: Options,
}

/// Partitions one node from the other two. Returns true if every round passed its checks.
pub(crate) async fn run(args: PartitionArgs) -> Result<bool> {
    let network = Network::create(3)?;
    let (mut harness, _) = Harness::start(args.options, 3, 3, Some(network)).await?;
    for turn in 0..args.rounds {
        let isolated = turn % 3;
        let name = harness.cluster.name(isolated).to_owned();
        let split: BTreeSet<String> = harness.rooms.iter().step_by(2).cloned().collect();
        let round = harness.begin(|node, room| node != isolated || split.contains(room)).await?;
        sleep(Duration::from_secs(1)).await;
        harness.wait_healthy().await?;
        let fault = Fault::now(&format!("{name} isolated for {} s", args.seconds), &harness.rooms);
        round.state.mark(&format!("isolate {name}"));
        network_of(&harness)?.isolate(isolated)?;
        sleep(Duration::from_secs(args.seconds)).await;
        network_of(&harness)?.restore()?;
        round.state.mark("network restored");
        harness.end(round, Fault { split, apart: Some(name), ..fault }).await?;
    }
    harness.finish().await
}

/// Drops packets for a while. Returns true if no node was declared down and all checks passed.
pub(crate) async fn loss(args: LossArgs) -> Result<bool> {
    let network = Network::create(3)?;
    let (mut harness, _) = Harness::start(args.options, 3, 3, Some(network)).await?;
    let round = harness.begin(|_, _| true).await?;
    let fault = Fault::now(&format!("{} % of packets lost for {} s", args.percent, args.seconds), &harness.rooms);
    round.state.mark(&format!("{} % loss", args.percent));
    network_of(&harness)?.drop_packets(args.percent)?;
    let (begin, mut deaths) = (Instant::now(), BTreeSet::new());
    while begin.elapsed() < Duration::from_secs(args.seconds) {
        sleep(Duration::from_millis(500)).await;
        for index in harness.cluster.running() {
            if let Some(report) = harness.cluster.report(index).await {
                let name = harness.cluster.name(index);
                deaths.extend(report.down().into_iter().map(|node| format!("{name} declared {node} down")));
            }
        }
    }
    network_of(&harness)?.restore()?;
    round.state.mark("network restored");
    harness.end(round, fault).await?;
    harness.check(&format!("no node was declared down: {deaths:?}"), deaths.is_empty());
    harness.finish().await
}

fn network_of(harness: &Harness) -> Result<&Network> {
    harness.cluster.network().context("the nodes do not run in a virtual network")
}

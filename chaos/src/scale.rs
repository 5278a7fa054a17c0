//! `chaos form` and `chaos scale`: cluster formation, and adding and removing nodes.
//!
//! Invariant: a node leaves on SIGTERM and exits with code 0, without message loss or an epoch change.

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::harness::{Harness, Options};
use crate::round::Fault;

/// Options of `chaos form`.
#[derive(Clone, Debug, Args)]
pub(crate) struct FormArgs {
    /// Maximum time for three nodes to form a cluster, in milliseconds.
    #[arg(long, default_value_t = 3000)]
    three_max: u64,
    /// Maximum time for five nodes, started at once, to form a cluster, in milliseconds.
    #[arg(long, default_value_t = 5000)]
    five_max: u64,
    #[command(flatten)]
    options: Options,
}

/// Checks that nodes form a cluster in time and that all clients see concurrent publishes in one order. Returns true if
/// every check passed.
pub(crate) async fn form(args: FormArgs) -> Result<bool> {
    let mut held = true;
    for (nodes, max) in [(3, args.three_max), (5, args.five_max)] {
        let (mut harness, formed) =
            Harness::start(args.options.clone().within(&format!("{nodes}")), nodes, nodes, None).await?;
        let formed = formed.as_millis();
        harness.check(&format!("{nodes} nodes formed a cluster in {formed} ms, at most {max}"), formed <= max.into());
        let round = harness.begin(|_, _| true).await?;
        let fault = Fault::now("no fault", &[]);
        sleep(Duration::from_secs(2)).await;
        harness.end(round, fault).await?;
        held &= harness.finish().await?;
    }
    Ok(held)
}

/// Scales from three nodes to five and then to two. Returns true if all checks passed.
pub(crate) async fn run(options: Options) -> Result<bool> {
    let (mut harness, _) = Harness::start(options, 3, 5, None).await?;
    let round = harness.begin(|_, _| true).await?;
    let fault = Fault::now("3 nodes, 5, 2", &harness.rooms);
    for more in [3, 4] {
        round.state.mark(&format!("start gw-{more}"));
        harness.start_node(more, &round)?;
    }
    let grown =
        harness.cluster.wait_healthy(Duration::from_secs(60)).await.context("the five nodes did not become healthy")?;
    println!("3 → 5 took {:.1} s", grown.as_secs_f64());
    round.state.set_endpoints(harness.cluster.endpoints());
    sleep(Duration::from_secs(2)).await;
    println!("{}", handovers(&harness.cluster).await?);
    for less in [4, 3, 2] {
        round.state.mark(&format!("SIGTERM gw-{less}"));
        harness.cluster.stop(less).await?;
        round.state.set_endpoints(harness.cluster.endpoints());
        harness.wait_healthy().await?;
        sleep(Duration::from_secs(1)).await;
    }
    harness.end(round, fault).await?;
    harness.finish().await
}

/// Waits until no more slots change owner, and returns a summary of how long the handovers paused them.
async fn handovers(cluster: &Cluster) -> Result<String> {
    let freeze = |what| format!("starling_handover_freeze_seconds_{what}");
    let mut moved = cluster.metric(&freeze("count")).await?;
    loop {
        sleep(Duration::from_secs(1)).await;
        let now = cluster.metric(&freeze("count")).await?;
        if now <= moved {
            break;
        }
        moved = now;
    }
    let seconds = cluster.metric(&freeze("sum")).await?;
    let short = cluster.metric(&freeze("bucket{le=\"0.016\"}")).await?;
    let publishes = |what| format!("starling_publish_seconds_{what}");
    let (sum, count) = (cluster.metric(&publishes("sum")).await?, cluster.metric(&publishes("count")).await?);
    // A handover takes 1.5 round trips between two nodes and a publish takes one. Comparing them shows how much of a
    // handover's pause is due to the machine.
    Ok(format!(
        "{moved} slots were handed over and frozen for {:.1} ms on average, {short} of them for 16 ms at most; a \
         publish took {:.1} ms on average",
        seconds * 1_000.0 / moved.max(1.0),
        sum * 1_000.0 / count.max(1.0)
    ))
}

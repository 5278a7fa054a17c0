//! `chaos roll`: a rolling restart with SIGTERM, behind a load balancer and under load.
//!
//! Invariants: clients reconnect like the official client, 0.5 to 1.5 s after a disconnect. The run passes if no
//! message is lost, reconnects are spread out, outages are short, and no node has to be killed.

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use tokio::time::{Instant, sleep};

use crate::balancer::Balancer;
use crate::clock::{self, SECOND_NS};
use crate::harness::{Harness, Options};
use crate::pause::{percentile, summary};
use crate::reconnects::{outages, peak_per_second, reconnect_times};
use crate::record::{Entry, Event};
use crate::round::Fault;
use crate::round_state::Backoff;
use crate::sessions;

/// How long after a node's exit its last client may still reconnect.
const RECONNECT_NS: u64 = 3 * SECOND_NS;

/// Options of `chaos roll`.
#[derive(Clone, Debug, Args)]
// Default to a thousand clients. With only fifty per node, random reconnect delays alone would usually exceed the limit
// on reconnects per second.
#[command(
    mut_arg("rooms", |arg| arg.default_value("25")),
    mut_arg("rooms_per_subscriber", |arg| arg.default_value("1")),
    mut_arg("crowd", |arg| arg.default_value("40")),
    mut_arg("rate", |arg| arg.default_value("200"))
)]
pub(crate) struct RollArgs {
    /// Number of rolling restarts.
    #[arg(long, default_value_t = 1)]
    rolls: u32,
    /// Drain window of the nodes, in milliseconds.
    #[arg(long, default_value_t = 10_000)]
    window: u64,
    /// Drain delay of the nodes, in milliseconds; it must exceed the balancer's probe interval.
    #[arg(long, default_value_t = 1_500)]
    delay: u64,
    /// Additional official clients, which must recover their sessions.
    #[arg(long, default_value_t = 100)]
    sessions: usize,
    /// Maximum p99 outage of a client, in milliseconds.
    #[arg(long, default_value_t = 2_000)]
    outage_max: u64,
    /// Maximum reconnects of a node's clients in any second, as a multiple of the mean over the drain window.
    #[arg(long, default_value_t = 1.5)]
    haste_max: f64,
    #[command(flatten)]
    options: Options,
}

/// The shutdown of one node.
struct Stop {
    node: String,
    /// `from` is the time of SIGTERM, and `to` the time of the exit.
    from: u64,
    to: u64,
    connections: u64,
    clean: bool,
}

/// Runs the rolling restarts. Returns true if every check passed.
pub(crate) async fn run(args: RollArgs) -> Result<bool> {
    let mut options = args.options.clone();
    options.drain = format!("delay = \"{}ms\"\nwindow = \"{}ms\"", args.delay, args.window);
    options.backoff = Backoff::Official;
    let (mut harness, _) = Harness::start(options, 3, 3, None).await?;
    let balancer = Balancer::start(harness.cluster.backends()).await?;
    harness.set_endpoint(balancer.endpoint());
    for _ in 0..args.rolls {
        balancer.all_ready().await?;
        let mut round = harness.begin(|_, _| true).await?;
        sessions::start(&mut round, args.sessions, &balancer, &harness.rooms).await?;
        let fault = Fault::now("all nodes restarted, one after the other", &harness.rooms);
        let mut stops = Vec::new();
        for index in [2, 1, 0] {
            stops.push(stop(&mut harness, index, Duration::from_millis(args.window + args.delay)).await?);
            harness.start_node(index, &round)?;
            harness.wait_healthy().await?;
            balancer.all_ready().await?;
            sleep(Duration::from_secs(1)).await;
        }
        let entries = harness.end(round, fault).await?;
        check_stops(&mut harness, &stops, &entries, &args);
        if args.sessions > 0 {
            check_recovery(&mut harness, &entries);
        }
        println!("connections dropped by the balancer because no node was ready: {}", balancer.rejected());
    }
    harness.finish().await
}

/// Sends SIGTERM and waits for the exit. A node that takes too long is killed.
async fn stop(harness: &mut Harness, index: usize, drain: Duration) -> Result<Stop> {
    let node = harness.cluster.name(index).to_owned();
    let report = harness.cluster.report(index).await.with_context(|| format!("{node} does not reply"))?;
    let connections = report.connections(&node);
    let (from, begun) = (clock::now_ns(), Instant::now());
    let ended = harness.cluster.stop_within(index, drain + Duration::from_secs(30)).await?;
    let end = ended.map_or_else(|| "SIGKILL was needed".to_owned(), |status| status.to_string());
    println!("{node}: {connections} connections, {end} {:.1} s after SIGTERM", begun.elapsed().as_secs_f64());
    let clean = ended.is_some_and(|status| status.success());
    Ok(Stop { node, from, to: clock::now_ns(), connections, clean })
}

fn check_stops(harness: &mut Harness, stops: &[Stop], entries: &[Entry], args: &RollArgs) {
    let RollArgs { window, outage_max, haste_max, .. } = *args;
    let reconnects = reconnect_times(entries);
    for Stop { node, from, to, connections, .. } in stops {
        let inside: Vec<u64> =
            reconnects.iter().copied().filter(|at| (*from..*to + RECONNECT_NS).contains(at)).collect();
        let most = peak_per_second(&inside);
        let connections = f64::from(u32::try_from(*connections).unwrap_or(u32::MAX));
        let bound = connections * 1000.0 / f64::from(u32::try_from(window.max(1)).unwrap_or(u32::MAX)) * haste_max;
        let held = f64::from(u32::try_from(most).unwrap_or(u32::MAX)) <= bound;
        harness.check(
            &format!("{node}: at most {most} of {} clients reconnected in one second, limit {bound:.0}", inside.len()),
            held,
        );
    }
    let outages = outages(entries);
    let text = format!("{} outages: {}, at most {outage_max} at p99", outages.len(), summary(&outages));
    harness.check(&text, !outages.is_empty() && percentile(&outages, 99) <= outage_max);
    let clean = stops.iter().filter(|stop| stop.clean).count();
    harness.check(
        &format!("{clean} of {} nodes exited with code 0 and without SIGKILL", stops.len()),
        clean == stops.len(),
    );
}

fn check_recovery(harness: &mut Harness, entries: &[Entry]) {
    let count = |recovered: bool| entries.iter().filter(|entry| entry.what == Event::Returned { recovered }).count();
    let (given, lost) = (count(true), count(false));
    harness.check(&format!("{given} sessions recovered, {lost} not recovered"), given > 0 && lost == 0);
}

//! `chaos roll`: a rolling restart with SIGTERM, behind a load balancer and under load.
//!
//! Invariants: clients reconnect like the official client, 0.5 to 1.5 s after a disconnect. The run passes if no
//! message is lost, reconnects are spread out, outages are short, and no node has to be killed.

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use tokio::time::{Instant, sleep};

use crate::balancer::Balancer;
use crate::clock;
use crate::pause::percentile;
use crate::record::{Entry, What};
use crate::returns::{comings, most_in_a_second, outages};
use crate::round::Fault;
use crate::sessions;
use crate::stage::Manner;
use crate::test::{Options, Test};

const SECOND_NS: u64 = 1_000_000_000;
/// How long after a node's exit its last client may still reconnect.
const RETURN_NS: u64 = 3 * SECOND_NS;

/// Options of `chaos roll`.
#[derive(Clone, Debug, Args)]
// A thousand clients by default. With only fifty per node, random reconnect delays alone would usually exceed the limit
// per second.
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
    options.manner = Manner::Official;
    let (mut test, _) = Test::start(options, 3, 3, None).await?;
    let balancer = Balancer::start(test.cluster.backends()).await?;
    test.set_door(balancer.door());
    for _ in 0..args.rolls {
        balancer.all_ready().await?;
        let mut round = test.begin(|_, _| true).await?;
        sessions::start(&mut round, args.sessions, &balancer, &test.rooms).await?;
        let at = clock::now_ns();
        let mut stops = Vec::new();
        for index in [2, 1, 0] {
            stops.push(stop(&mut test, index, Duration::from_millis(args.window + args.delay)).await?);
            test.cluster.start(index)?;
            test.whole().await?;
            balancer.all_ready().await?;
            sleep(Duration::from_secs(1)).await;
        }
        let affected = test.rooms.iter().cloned().collect();
        let what = "all nodes restarted, one after the other".to_owned();
        let entries = test.end(round, Fault { what, at, affected, ..Fault::default() }).await?;
        judge(&mut test, &stops, &entries, &args);
        if args.sessions > 0 {
            judge_returns(&mut test, &entries);
        }
        println!("connections dropped by the balancer because no node was ready: {}", balancer.turned_away());
    }
    test.finish().await
}

/// Sends SIGTERM and waits for the exit. A node that takes too long is killed.
async fn stop(test: &mut Test, index: usize, drain: Duration) -> Result<Stop> {
    let node = test.cluster.name(index).to_owned();
    let report = test.cluster.report(index).await.with_context(|| format!("{node} does not reply"))?;
    let connections = report.connections(&node);
    let (from, begun) = (clock::now_ns(), Instant::now());
    let ended = test.cluster.stop_within(index, drain + Duration::from_secs(30)).await?;
    let end = ended.map_or_else(|| "SIGKILL was needed".to_owned(), |status| status.to_string());
    println!("{node}: {connections} connections, {end} {:.1} s after SIGTERM", begun.elapsed().as_secs_f64());
    let clean = ended.is_some_and(|status| status.success());
    Ok(Stop { node, from, to: clock::now_ns(), connections, clean })
}

fn judge(test: &mut Test, stops: &[Stop], entries: &[Entry], args: &RollArgs) {
    let RollArgs { window, outage_max, haste_max, .. } = *args;
    let comings = comings(entries);
    for Stop { node, from, to, connections, .. } in stops {
        let inside: Vec<u64> = comings.iter().copied().filter(|at| (*from..*to + RETURN_NS).contains(at)).collect();
        let most = most_in_a_second(&inside);
        let connections = f64::from(u32::try_from(*connections).unwrap_or(u32::MAX));
        let bound = connections * 1000.0 / f64::from(u32::try_from(window.max(1)).unwrap_or(u32::MAX)) * haste_max;
        let held = f64::from(u32::try_from(most).unwrap_or(u32::MAX)) <= bound;
        test.demand(
            &format!("{node}: at most {most} of {} clients reconnected in one second, limit {bound:.0}", inside.len()),
            held,
        );
    }
    let outages = outages(entries);
    let [p50, p99, max] = [50, 99, 100].map(|percent| percentile(&outages, percent));
    let figures = format!("{} outages: p50 {p50} p99 {p99} max {max} ms, at most {outage_max} at p99", outages.len());
    test.demand(&figures, !outages.is_empty() && p99 <= outage_max);
    let clean = stops.iter().filter(|stop| stop.clean).count();
    test.demand(
        &format!("{clean} of {} nodes exited with code 0 and without SIGKILL", stops.len()),
        clean == stops.len(),
    );
}

fn judge_returns(test: &mut Test, entries: &[Entry]) {
    let count = |recovered: bool| entries.iter().filter(|entry| entry.what == What::Returned { recovered }).count();
    let (given, anew) = (count(true), count(false));
    test.demand(&format!("{given} sessions recovered, {anew} not recovered"), given > 0 && anew == 0);
}

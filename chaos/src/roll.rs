//! `chaos roll`: every node is stopped by SIGTERM and started again, one after the other, behind a balancer, under load.
//!
//! Invariants: clients come back as the official one does, half a second to one and a half after they were sent away; each
//! promise is judged by what they saw: nothing lost, a crowd at no time, nobody away for long, and no node had to be killed.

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
/// How much later than it was sent away the last client of a node comes back.
const RETURN_NS: u64 = 3 * SECOND_NS;

/// What to try.
#[derive(Clone, Debug, Args)]
// A thousand clients. Of fifty on a node, their own random pauses alone would put too many into one second, more often than not.
#[command(
    mut_arg("rooms", |arg| arg.default_value("25")),
    mut_arg("rooms_per_subscriber", |arg| arg.default_value("1")),
    mut_arg("crowd", |arg| arg.default_value("40")),
    mut_arg("rate", |arg| arg.default_value("200"))
)]
pub(crate) struct RollArgs {
    /// Times that all nodes are restarted.
    #[arg(long, default_value_t = 1)]
    rolls: u32,
    /// Drain window of the nodes, in milliseconds.
    #[arg(long, default_value_t = 10_000)]
    window: u64,
    /// Drain delay of the nodes, in milliseconds: longer than the balancer takes to look.
    #[arg(long, default_value_t = 1_500)]
    delay: u64,
    /// Official clients besides the others, who are to come back to their sessions.
    #[arg(long, default_value_t = 100)]
    sessions: usize,
    /// The longest time a client is away, but for one in a hundred, in milliseconds.
    #[arg(long, default_value_t = 2_000)]
    outage_max: u64,
    /// How many of a node's clients may come back in the fullest second: so many times the mean of its drain window.
    #[arg(long, default_value_t = 1.5)]
    haste_max: f64,
    #[command(flatten)]
    options: Options,
}

/// One stop.
struct Stop {
    node: String,
    /// From SIGTERM to the end of the process.
    from: u64,
    to: u64,
    connections: u64,
    clean: bool,
}

/// Rolls so many times; true when everything held.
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
        println!("clients that the balancer had no node for: {}", balancer.turned_away());
    }
    test.finish().await
}

/// SIGTERM, and the end of the process, which is waited for; it is killed when that takes too long.
async fn stop(test: &mut Test, index: usize, drain: Duration) -> Result<Stop> {
    let node = test.cluster.name(index).to_owned();
    let report = test.cluster.report(index).await.with_context(|| format!("{node} does not answer"))?;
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
            &format!("{node}: at most {most} of {} came back in a second, bound {bound:.0}", inside.len()),
            held,
        );
    }
    let outages = outages(entries);
    let [p50, p99, max] = [50, 99, 100].map(|percent| percentile(&outages, percent));
    let figures = format!("{} outages: p50 {p50} p99 {p99} max {max} ms, at most {outage_max} at p99", outages.len());
    test.demand(&figures, !outages.is_empty() && p99 <= outage_max);
    let clean = stops.iter().filter(|stop| stop.clean).count();
    test.demand(&format!("{clean} of {} stops ended with 0 and without SIGKILL", stops.len()), clean == stops.len());
}

fn judge_returns(test: &mut Test, entries: &[Entry]) {
    let count = |recovered: bool| entries.iter().filter(|entry| entry.what == What::Returned { recovered }).count();
    let (given, anew) = (count(true), count(false));
    test.demand(&format!("{given} returns to sessions, {anew} that began anew"), given > 0 && anew == 0);
}

//! Measurements of membership: convergence time, idle traffic, and false failure detections under packet loss.
//!
//! Every result is measured in virtual time, over all nodes and several seeds.

use std::{collections::BTreeSet, time::Duration};

use super::{Traffic, World, all_nodes, command::argument, seconds};

/// The longest time that any measurement waits.
const LIMIT: Duration = Duration::from_secs(120);
/// How long the traffic of an idle cluster is measured, in seconds.
const IDLE: u64 = 60;

/// The results of one simulated cluster.
struct Results {
    formed: Duration,
    joined: Duration,
    /// For each node, the time until its view dropped the crashed node.
    noticed: Vec<Duration>,
    idle: Traffic,
}

fn measure(nodes: u16, seed: u64) -> Results {
    let mut world = World::new(nodes, 0, seed);
    let formed = world.wait(LIMIT, |world| world.agree(&all_nodes(nodes))).unwrap_or(LIMIT);
    world.pass(seconds(30));
    let before = world.traffic;
    world.pass(seconds(IDLE));
    let idle = world.traffic.since(before);
    world.start(nodes, 1);
    let joined = world.wait(LIMIT, |world| world.agree(&all_nodes(nodes + 1))).unwrap_or(LIMIT);
    world.pass(seconds(30));
    // The new node stays alive, so a cluster of three still has three nodes after the crash.
    let dead = u16::try_from(seed % u64::from(nodes)).unwrap_or(0);
    world.kill(dead);
    let mut waiting: BTreeSet<u16> = world.nodes.keys().copied().collect();
    let (killed, mut noticed) = (world.now, Vec::new());
    world.wait(LIMIT, |world| {
        let out = |node: &u16| !world.nodes[node].membership.view().members.iter().any(|member| member.node.0 == dead);
        let before = waiting.len();
        waiting.retain(|node| !out(node));
        noticed.extend(std::iter::repeat_n(world.now - killed, before - waiting.len()));
        waiting.is_empty()
    });
    noticed.extend(waiting.iter().map(|_| LIMIT));
    Results { formed, joined, noticed, idle }
}

/// Counts the live processes declared down during `minutes` of packet loss, then measures the time until all nodes
/// detect a crash.
fn false_deaths(nodes: u16, percent: u64, minutes: u64, seed: u64) -> (usize, Duration) {
    let mut world = World::new(nodes, percent, seed);
    world.pass(seconds(60 * minutes));
    world.kill(nodes / 2);
    let took = world.wait(LIMIT, World::has_converged).unwrap_or(LIMIT);
    (world.deaths.iter().filter(|death| death.false_positive).count(), took)
}

#[test]
#[ignore = "run by cargo xtask sim members --figures"]
fn convergence() {
    let (most, seeds) = (argument("SIM_NODES", 300_u16), argument("SIM_SEEDS", 5_u64));
    println!(
        "| nodes | convergence after a simultaneous start | join seen by all | crash detected, p50 | … by the \
         last node | packets/s per node, idle | gossip bytes/s | roster bytes/s |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    for nodes in [3, 30, 100, 300].into_iter().filter(|nodes| *nodes <= most) {
        let all: Vec<Results> = (1..=seeds).map(|seed| measure(nodes, seed)).collect();
        let formed = spread(all.iter().map(|one| one.formed).collect());
        let joined = spread(all.iter().map(|one| one.joined).collect());
        let mut noticed: Vec<Duration> = all.iter().flat_map(|one| one.noticed.clone()).collect();
        noticed.sort_unstable();
        let (half, last) = (noticed[noticed.len() / 2], noticed[noticed.len() - 1]);
        let rate = |count: fn(&Traffic) -> u64| {
            let sum: u64 = all.iter().map(|one| count(&one.idle)).sum();
            per(sum, seeds * IDLE * u64::from(nodes))
        };
        println!(
            "| {nodes} | {formed} | {joined} | {:.2} s | {:.2} s | {} | {} | {} |",
            half.as_secs_f64(),
            last.as_secs_f64(),
            rate(|traffic| traffic.packets),
            rate(|traffic| traffic.packet_bytes),
            rate(|traffic| traffic.roster_bytes),
        );
    }
}

#[test]
#[ignore = "run by cargo xtask sim members --figures"]
fn losses() {
    let (most, seeds) = (argument("SIM_NODES", 300_u16), argument("SIM_SEEDS", 5_u64));
    println!("| nodes | minutes x seeds | false deaths at 0 % | 10 % | 20 % | 30 % | crash detected by all at 30 % |");
    println!("|---|---|---|---|---|---|---|");
    for (nodes, minutes) in [(3, 10), (30, 10), (100, 5), (300, 2)] {
        if nodes > most {
            continue;
        }
        let seeds = if nodes > 30 { seeds.min(2) } else { seeds };
        let mut cells = Vec::new();
        let mut crash = Vec::new();
        for percent in [0, 10, 20, 30] {
            let results: Vec<(usize, Duration)> =
                (1..=seeds).map(|seed| false_deaths(nodes, percent, minutes, seed)).collect();
            cells.push(results.iter().map(|(deaths, _)| deaths).sum::<usize>().to_string());
            crash = results.into_iter().map(|(_, took)| took).collect();
        }
        println!("| {nodes} | {minutes} x {seeds} | {} | {} |", cells.join(" | "), spread(crash));
    }
}

/// Formats the median, minimum and maximum.
fn spread(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let at = |index: usize| times.get(index).copied().unwrap_or_default().as_secs_f64();
    format!("{:.2} s ({:.2} to {:.2})", at(times.len() / 2), at(0), at(times.len().saturating_sub(1)))
}

fn per(sum: u64, by: u64) -> String {
    let tenths = sum * 10 / by.max(1);
    format!("{}.{}", tenths / 10, tenths % 10)
}

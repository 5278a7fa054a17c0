//! Simulates worker mode: three nodes with their production code, and models of workers, clients and backends.
//!
//! | Module | Job |
//! |---|---|
//! | `plan` | The features and the faults of a seed |
//! | `world` | Runs a plan, and applies its faults |
//! | `checks`, `link_checks` | What must hold during and after a run |
//! | `ledger` | The events that were sent, and those that each session has received |
//! | `causality` | Which events must precede which |
//! | `rooms` | The rooms of the chat, and their members |
//! | `games` | What a single process would do with the events that name games |
//! | `faults` | Which clients a fault concerns, and for how long |
//! | `worker_chat` | The application |
//! | `node`, `config`, `network` | A node on the simulated clock, its configuration, and the mesh between the nodes |
//! | `worker`, `worker_keys`, `worker_link`, `frames` | A worker, as the protocol's reference specifies it |
//! | `worker_dialler`, `worker_transport` | A worker's sockets and carried links, and the choice between them |
//! | `client`, `player`, `backend` | A polling client, its events for games, and the callers of the emitters' route and of the HTTP API |
//!
//! `tests/docs/simulation.md` describes the faults and the limits of the model.

mod backend;
mod carrier_tests;
mod causality;
mod checks;
mod client;
mod config;
mod faults;
mod frames;
mod games;
mod ledger;
mod link_checks;
mod network;
mod node;
mod plan;
mod player;
mod rooms;
mod worker;
mod worker_chat;
mod worker_dialler;
mod worker_keys;
mod worker_link;
mod worker_transport;
mod world;

use std::{ops::Range, thread};

use self::{
    plan::{Plan, Scenario},
    world::World,
};

/// Seeds of each scenario in the tests. Every 16 in a row have all combinations of the features.
const SEEDS: Range<u64> = 0..16;
/// Beyond those, one in this many seeds runs twice, to check that it replays.
const REPLAY_EVERY: u64 = 31;

/// Seeds with schedules that the first ones lack.
const RARE: &[(Scenario, u64)] = &[
    // A session that lacks a dead worker's last broadcast recovers at a node that has never known that worker.
    (Scenario::Machines, 53),
    // A machine returns after its worker has dropped broadcasts that do not concern every client.
    (Scenario::Machines, 128),
    // A machine is back before the worker that died with it has missed a ping.
    (Scenario::Machines, 56),
    (Scenario::Machines, 57),
    // A client has an emitter's first event, and its node does not know that emitter yet.
    (Scenario::Machines, 1327),
    (Scenario::Machines, 1561),
    // A client joins a history room whose last markers a worker has dropped.
    (Scenario::Machines, 584),
    // An emitter's next batch follows one that was lost with its node.
    (Scenario::Machines, 1624),
    // A key is still in two workers after a partition.
    (Scenario::Partitions, 62),
    // A node cannot fetch an event of the HTTP API after a partition.
    (Scenario::Partitions, 38),
    // A node that is cut off resumes a socket at another worker: before its client recovers elsewhere, and after.
    (Scenario::Partitions, 151),
    (Scenario::Partitions, 379),
    // A merge gives new offsets to messages that still wait for their markers.
    (Scenario::Mixed, 1294),
    // The replica of the winning epoch dies during a merge.
    (Scenario::Mixed, 221),
    // A client recovers at a node that only then receives a stored message that the client has.
    (Scenario::Mixed, 2041),
    // A node that has paused receives an emitter's stored message before that emitter's first batch.
    (Scenario::Pauses, 1598),
    // A session is closed for the events of a dead sender that has never reached its node, and recovers.
    (Scenario::Machines, 2649),
    // A frozen worker emits to a socket while its session is being recovered, and afterwards.
    (Scenario::Pauses, 521),
    (Scenario::Pauses, 1123),
    // A worker crashes while its last broadcasts wait in a stalled stream.
    (Scenario::Streams, 16),
    // Streams stall for so long that only sockets bring the broadcasts in time.
    (Scenario::Streams, 51),
    // All instances start at once, and each worker links while its node queries the peers.
    (Scenario::Drains, 1492),
    // Two links replace their predecessors at once, in the same order in the replay.
    (Scenario::Partitions, 682),
];

fn run_seed(scenario: Scenario, seed: u64, lines: usize) -> Result<String, String> {
    // A thread of its own confines the simulated clock, and a panic, to one seed.
    let result = thread::spawn(move || World::new(Plan::new(scenario, seed)).run(lines)).join();
    result.unwrap_or_else(|_| Err("FAILED: a panic".to_owned()))
}

fn compare(trace: &str, replay: &str) -> Result<(), String> {
    let difference = trace.split('\n').zip(replay.split('\n')).find(|(first, second)| first != second);
    difference.map_or(Ok(()), |(first, second)| Err(format!("FAILED: a replay has {second:?} instead of {first:?}")))
}

/// Runs the seeds, prints each failure with the last `lines` of its trace, and returns the number of failures.
fn run(scenario: Scenario, seeds: impl Iterator<Item = u64>, lines: usize) -> usize {
    let fails = |&seed: &u64| {
        let runs_once = SEEDS.contains(&seed) || !seed.is_multiple_of(REPLAY_EVERY);
        let replay =
            |trace: String| if runs_once { Ok(()) } else { compare(&trace, &run_seed(scenario, seed, lines)?) };
        let Err(failure) = run_seed(scenario, seed, lines).and_then(replay) else { return false };
        println!("{failure}\n  cargo xtask sim workers --run {} --first {seed} --seeds 1", scenario.name());
        true
    };
    seeds.filter(fails).count()
}

fn check(scenario: Scenario) {
    let rare = RARE.iter().copied().filter(|(of, _)| *of == scenario).map(|(_, seed)| seed);
    assert_eq!(run(scenario, SEEDS.chain(rare), 40), 0, "seeds have failed");
}

#[test]
fn deploys() {
    check(Scenario::Deploys);
}

#[test]
fn resets() {
    check(Scenario::Resets);
}

#[test]
fn pauses() {
    check(Scenario::Pauses);
}

#[test]
fn crashes() {
    check(Scenario::Crashes);
}

#[test]
fn partitions() {
    check(Scenario::Partitions);
}

#[test]
fn overflows() {
    check(Scenario::Overflows);
}

#[test]
fn drains() {
    check(Scenario::Drains);
}

#[test]
fn machines() {
    check(Scenario::Machines);
}

#[test]
fn streams() {
    check(Scenario::Streams);
}

#[test]
fn chains() {
    check(Scenario::Chains);
}

#[test]
fn games() {
    check(Scenario::Games);
}

#[test]
fn splits() {
    check(Scenario::Splits);
}

#[test]
fn mixed() {
    check(Scenario::Mixed);
}

#[test]
#[ignore = "run by `cargo xtask sim workers`"]
fn explore() {
    let text = |name| std::env::var(name).unwrap_or_default();
    let (first, seeds): (u64, u64) = (text("SIM_FIRST").parse().unwrap(), text("SIM_SEEDS").parse().unwrap());
    let (lines, threads) = (text("SIM_LINES").parse().unwrap(), thread::available_parallelism().unwrap().get());
    let scenarios = Vec::from_iter(Scenario::ALL.into_iter().filter(|it| it.name().contains(&text("SIM_RUN"))));
    assert!(!scenarios.is_empty(), "no scenario has that name");
    let explore = |scenario: Scenario| {
        let start = |n| thread::spawn(move || run(scenario, (first..first + seeds).skip(n).step_by(threads), lines));
        let running: Vec<_> = (0..threads).map(start).collect();
        let failed: usize = running.into_iter().map(|thread| thread.join().unwrap()).sum();
        println!("{}: {failed} of {seeds} seeds failed", scenario.name());
        failed
    };
    assert_eq!(scenarios.into_iter().map(explore).sum::<usize>(), 0, "seeds have failed");
}

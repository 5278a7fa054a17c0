//! `cargo xtask sim`: simulates parts of the cluster in virtual time, with more nodes and faults than real processes
//! allow.
//!
//! The simulators are ignored tests in `mesh` and `node` that read their arguments from the environment. This file builds and runs
//! them, and prints the commit and the machine.
//!
//! Invariants: the results of `mesh` are deterministic for given arguments; each failure is printed with the command that reproduces
//! it.

mod seeds;
mod slot;

use crate::inject::{self, Selection, TreeCopy};
use crate::run;
use anyhow::{Result, ensure};
use clap::{Args, Subcommand};

/// The test that runs the membership scenarios.
const SCENARIOS: &str = "membership::tests::command::scenarios";

/// The simulator to run; the default is `slot`.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Options {
    #[command(subcommand)]
    kind: Option<Kind>,
    #[command(flatten)]
    slot: slot::Runs,
}

#[derive(Subcommand)]
enum Kind {
    /// Replicated slots under faults: order, loss, duplicates, gap notices and recovery time.
    Slot(slot::Runs),
    /// Membership under loss, partitions, pauses, crashes and restarts: no false failures, and eventual agreement.
    Members(Members),
    /// Room interest with a million rooms on a hundred nodes: its cost and its repair.
    Interest(Interest),
    /// Nodes, workers and emitters under faults: lost and repeated events, keys, presence and needless waits.
    Workers(seeds::Seeds),
}

/// Options of `cargo xtask sim members`.
#[derive(Args)]
#[command(mut_group("Selection", |group| group.requires("bugs")))]
struct Members {
    /// Only this scenario: loss-10, loss-20, loss-30, chaos, blink, starved, islands.
    #[arg(long, alias = "story", default_value = "")]
    scenario: String,
    /// Cluster size [default: several small sizes]. With `--figures`, the largest cluster [default: 300].
    #[arg(long)]
    nodes: Option<u16>,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Number of consecutive seeds.
    #[arg(long, default_value_t = 10)]
    seeds: u64,
    /// Print the scaling tables for 3 to 300 nodes instead.
    #[arg(long, conflicts_with_all = ["scenario", "bugs"])]
    figures: bool,
    /// Inject the bugs of mesh/bugs one at a time into a copy of the tree; each must make a scenario fail.
    #[arg(long, conflicts_with = "scenario")]
    bugs: bool,
    #[command(flatten)]
    selection: Selection,
}

/// Options of `cargo xtask sim interest`.
#[derive(Args)]
struct Interest {
    /// Number of nodes.
    #[arg(long, default_value_t = 100)]
    nodes: u16,
    /// Number of rooms.
    #[arg(long, default_value_t = 1_000_000)]
    rooms: u32,
}

/// Runs the simulation. Returns true if no invariant was violated.
pub(crate) fn command(options: &Options) -> Result<bool> {
    println!("at commit {}, {}", run::commit()?, run::machine()?);
    let Some(kind) = &options.kind else { return slot::command(&options.slot) };
    match kind {
        Kind::Slot(slot) => slot::command(slot),
        Kind::Workers(seeds) => seeds::explore("node", "app::simulation::explore", seeds),
        Kind::Members(members) if members.bugs => {
            let find = |copy: &TreeCopy, test: &str| run_scenarios(copy, test, members.seeds);
            inject::check_bugs(&[("mesh/bugs", &find)], &members.selection)
        }
        Kind::Members(members) => {
            let mut arguments =
                vec![("SIM_FIRST", members.first.to_string()), ("SIM_SEEDS", members.seeds.to_string())];
            arguments.extend(members.nodes.map(|nodes| ("SIM_NODES", nodes.to_string())));
            if members.figures {
                let mut held = true;
                for table in [
                    "membership::tests::measurements::convergence",
                    "membership::tests::measurements::losses",
                    "ring::tests::measure",
                ] {
                    held &= simulate("--lib", table, &arguments)?;
                }
                return Ok(held);
            }
            arguments.push(("SIM_SCENARIO", members.scenario.clone()));
            simulate("--lib", SCENARIOS, &arguments)
        }
        Kind::Interest(interest) => {
            let arguments = [("SIM_NODES", interest.nodes.to_string()), ("SIM_ROOMS", interest.rooms.to_string())];
            simulate("--test=sim_interest", "measure", &arguments)
        }
    }
}

/// Runs one ignored test of `mesh` with these environment variables. Returns whether it passed.
fn simulate(target: &str, test: &str, arguments: &[(&str, String)]) -> Result<bool> {
    let mut cargo = run::cargo(&["test", "--release", "--locked", "-p", "mesh", target, "--"]);
    cargo.args(["--ignored", "--exact", "--nocapture", test]);
    cargo.envs(arguments.iter().map(|(name, value)| (name, value)));
    let finished = run::tee(&mut cargo)?;
    // Check the output, because `cargo test` exits with 0 if its filter matches no test.
    ensure!(!finished.output.contains("running 0 tests"), "`mesh` has no test called {test}");
    Ok(finished.success)
}

/// Runs a test of the membership simulator in a copy of the tree. Returns a description if a scenario fails.
fn run_scenarios(copy: &TreeCopy, test: &str, seeds: u64) -> Result<Option<String>> {
    let build = ["test", "--profile=quick", "--locked", "-p", "mesh", "--lib"];
    run::check(&mut copy.cargo(&[&build[..], &["--no-run"]].concat()))?;
    let mut cargo = copy.cargo(&[&build[..], &["--", "--ignored", "--exact", "--nocapture", test]].concat());
    let finished = run::tee(cargo.env("SIM_SEEDS", seeds.to_string()))?;
    Ok((!finished.success).then(|| "a scenario failed".to_owned()))
}

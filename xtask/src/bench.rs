//! `cargo xtask bench`: measures Starling and other servers alternately, in one run on this machine.
//!
//! Absolute results vary with the machine, so only ratios within a run are compared and the peers alternate in every
//! round. `suite` defines and runs a comparison. `single` and `cluster` hold the scenarios for one and for three
//! servers; `peers` and `three_servers` start the servers.
//!
//! Invariants: release builds are used; a measurement that the generator reports as invalid is marked, never dropped;
//! the page is generated from the measurements and states the method.

mod cluster;
mod contest;
mod mesh;
mod others;
mod peers;
mod report;
mod single;
mod slices;
mod trio;

use crate::run;
use anyhow::{Result, bail};
use clap::Args;
use contest::{Contest, Scenario, Sharing, Turn};
use peers::Peer;
use std::path::{Path, PathBuf};

/// A measurement is repeated if other programs used more cores than this during it.
const OTHERS_MAX: f64 = 0.3;
/// The maximum number of attempts per measurement. The attempt with the least background load counts, and the page
/// reports that load.
const TRIES: u32 = 3;

/// Options of `cargo xtask bench`.
#[derive(Args)]
pub(crate) struct Options {
    /// Number of rounds; each measures every peer once per scenario.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Only peers whose name contains this; repeatable. The page is then not written, because it compares all peers.
    #[arg(long)]
    peer: Vec<String>,
    /// Only scenarios whose name contains this (with a trailing colon: ends with it); repeatable. Other tables of the
    /// page are kept.
    #[arg(long)]
    scenario: Vec<String>,
    /// Print the result without writing the page.
    #[arg(long)]
    dry_run: bool,
    /// Measure clusters of three servers; writes docs/benchmarks-cluster.md instead of docs/benchmarks.md.
    #[arg(long)]
    cluster: bool,
    /// Do not repeat measurements on a busy machine. For testing the command, not for measuring.
    #[arg(long)]
    once: bool,
    /// Take `starling` and `loadtest` from this folder instead of building them.
    #[arg(long, value_name = "FOLDER")]
    binaries: Option<PathBuf>,
}

/// Builds the servers, runs the suite, and prints and writes the results. Returns true if Starling violated no delivery
/// guarantee.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let contest = if options.cluster { &cluster::CONTEST } else { &single::CONTEST };
    let scenarios: Vec<_> =
        contest.scenarios.iter().filter(|one| is_wanted(&format!("{}:", one.name), &options.scenario)).collect();
    let takes_part = |peer: &&Peer| scenarios.iter().any(|scenario| scenario.is_for(peer));
    let wanted = contest.peers.iter().filter(|peer| is_wanted(peer.name, &options.peer));
    let peers: Vec<&'static Peer> = wanted.filter(takes_part).collect();
    if peers.is_empty() || options.rounds == 0 {
        bail!("nothing to measure");
    }
    let tries = if options.once { 1 } else { TRIES };
    let binaries = peers::prepare(&peers, options.binaries.as_deref())?;
    let mut turns = Vec::new();
    for round in 1..=options.rounds {
        for scenario in scenarios.iter().filter(|scenario| round == 1 || scenario.sharing != Sharing::Together) {
            let peers: Vec<&'static Peer> = peers.iter().copied().filter(|peer| scenario.is_for(peer)).collect();
            for heat in peers.chunks(if scenario.sharing == Sharing::Alone { 1 } else { peers.len().max(1) }) {
                let names: Vec<&str> = heat.iter().map(|peer| peer.name).collect();
                println!("--- round {round} of {}: {}, {}", options.rounds, scenario.name, names.join(" and "));
                turns.extend(quiet_heat(contest, scenario, heat, &binaries, tries)?);
            }
        }
    }
    let tables = report::tables(contest, &turns)?;
    tables.iter().for_each(|(_, table)| println!("\n{table}"));
    if !options.dry_run && options.peer.is_empty() {
        let file = run::root().join(contest.file);
        let old = std::fs::read_to_string(&file).unwrap_or_default();
        std::fs::write(file, report::page(contest, &tables, &old))?;
        println!("written to {}", contest.file);
    }
    let broken: Vec<&Turn> = turns.iter().filter(|turn| turn.is_broken).collect();
    broken
        .iter()
        .for_each(|turn| println!("{}, {}: a delivery guarantee was violated; see above", turn.scenario, turn.peer));
    Ok(broken.is_empty())
}

/// Whether `name` contains one of `parts`; true if `parts` is empty.
fn is_wanted(name: &str, parts: &[String]) -> bool {
    parts.is_empty() || parts.iter().any(|part| name.contains(part))
}

/// Measures the peers, and repeats that up to `tries` times in all while other programs load the machine.
fn quiet_heat(
    contest: &Contest,
    scenario: &'static Scenario,
    peers: &[&'static Peer],
    binaries: &Path,
    tries: u32,
) -> Result<Vec<Turn>> {
    let others = |turns: &[Turn]| turns.iter().map(|turn| turn.others_cores).fold(0.0, f64::max);
    let mut turns = contest::heat(contest, scenario, peers, binaries)?;
    for _ in 1..tries {
        if others(&turns) <= OTHERS_MAX {
            break;
        }
        println!("other programs used {:.2} cores; measuring again", others(&turns));
        let again = contest::heat(contest, scenario, peers, binaries)?;
        if others(&again) < others(&turns) {
            turns = again;
        }
    }
    Ok(turns)
}

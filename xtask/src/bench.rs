//! `cargo xtask bench`: Starling beside others, alternating, in one run on this machine.
//!
//! Absolute figures move with the machine: only ratios within one run are compared, which is why the peers take turns in
//! every round. `contest` says what is compared and drives it; `single` has the loads of one server, `cluster` those of three;
//! `peers` and `trio` start them.
//!
//! Invariants: release builds; a run that calls itself invalid is marked, never dropped; the page is written from what was
//! measured and says how.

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

/// Cores that others may use during a turn before it is taken again.
const OTHERS_MAX: f64 = 0.3;
/// How often a turn is taken at most; the quietest one counts, and its page says how quiet it was.
const TRIES: u32 = 3;

/// How long to measure.
#[derive(Args)]
pub(crate) struct Options {
    /// Rounds; each peer has one turn per scenario in each.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Only peers whose name contains this; repeatable. Nothing is written then: the page compares all.
    #[arg(long)]
    peer: Vec<String>,
    /// Only scenarios whose name contains this, or ends so if a colon follows; repeatable. The tables of the others stay as they are.
    #[arg(long)]
    scenario: Vec<String>,
    /// Print the result without writing the page.
    #[arg(long)]
    dry_run: bool,
    /// Measure three servers that are one system; writes docs/benchmarks-cluster.md instead of docs/benchmarks.md.
    #[arg(long)]
    cluster: bool,
    /// Take every turn once, however busy the machine is: to try the command, not to measure.
    #[arg(long)]
    once: bool,
    /// Take `starling` and `loadtest` from this folder instead of building them.
    #[arg(long, value_name = "FOLDER")]
    binaries: Option<PathBuf>,
}

/// Builds everything, runs the contest, prints and writes the result; true when Starling kept what it promises throughout.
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
    broken.iter().for_each(|turn| println!("{}, {}: not what we promise; see above", turn.scenario, turn.peer));
    Ok(broken.is_empty())
}

/// Whether a name contains one of these parts; everything is wanted where none is given.
fn is_wanted(name: &str, parts: &[String]) -> bool {
    parts.is_empty() || parts.iter().any(|part| name.contains(part))
}

/// One heat; run again, a few times, while somebody else uses the machine.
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
        println!("others used {:.2} cores meanwhile: once more", others(&turns));
        let again = contest::heat(contest, scenario, peers, binaries)?;
        if others(&again) < others(&turns) {
            turns = again;
        }
    }
    Ok(turns)
}

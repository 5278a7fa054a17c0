//! `cargo xtask bench`: measures Starling and other servers alternately, in one run on this machine.
//!
//! Absolute results vary with the machine, so only results of one run are compared and the peers alternate in every
//! round. `suite` defines and runs a comparison. `applications` and `rooms` hold the scenarios of the two
//! pages; `peers` and `servers` start the servers.
//!
//! Invariants: Starling is built with the `dist` profile; a measurement that the generator reports as invalid is marked, never dropped;
//! a page's tables are generated, and each is written as soon as its scenario has ended.

mod applications;
mod background;
mod before;
mod chart;
mod comparison;
pub(crate) mod crowd;
mod peers;
mod report;
mod rooms;
mod script;
mod servers;
mod suite;
mod wire;

use crate::run;
use anyhow::{Result, bail};
use clap::Args;
use peers::Peer;
use serde_json::Value;
use std::path::{Path, PathBuf};
use suite::{Load, Measurement, Scenario, Sharing};

/// A measurement is repeated if other programs used more cores than this during it.
const BACKGROUND_CORES_MAX: f64 = 0.3;
/// The maximum number of attempts per measurement. The attempt with the least background load counts, and the results
/// page reports that load.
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
    /// Measure built-in rooms for docs/benchmarks-rooms.md, instead of applications for docs/benchmarks.md.
    #[arg(long)]
    rooms: bool,
    /// Do not repeat measurements on a busy machine. For testing the command, not for measuring.
    #[arg(long)]
    once: bool,
    /// Run one short round with a fiftieth of the members, and write no page. For testing the command.
    #[arg(long)]
    smoke: bool,
    /// Take `starling` and `loadtest` from this folder instead of building them, and also `floor` and
    /// `socketioxide-peer` if they are there.
    #[arg(long, value_name = "FOLDER")]
    binaries: Option<PathBuf>,
    /// Also measure the earlier `starling` in this folder, and print what has changed. Scenarios with workers use the
    /// packages of that commit: `git archive COMMIT worker | tar -x -C FOLDER`.
    #[arg(long, value_name = "FOLDER")]
    before: Option<PathBuf>,
}

/// Builds the servers, runs the suite, and prints and writes the results. Returns true if every measurement
/// succeeded, and Starling violated no delivery guarantee. A measurement that fails has no values, and the run goes on.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let suite = if options.rooms { &rooms::SUITE } else { &applications::SUITE };
    let scenarios: Vec<_> =
        suite.scenarios.iter().filter(|one| is_wanted(&format!("{}:", one.name), &options.scenario)).collect();
    let takes_part = |peer: &&Peer| scenarios.iter().any(|scenario| scenario.is_for(peer));
    let wanted = suite.peers.iter().filter(|peer| is_wanted(peer.name, &options.peer));
    let peers: Vec<&'static Peer> = wanted.filter(takes_part).collect();
    if peers.is_empty() || options.rounds == 0 {
        bail!("nothing to measure");
    }
    let binaries = peers::prepare(&peers, options.binaries.as_deref())?;
    let earlier_build = options.before.as_deref().map(|folder| before::prepare(folder, &peers)).transpose()?;
    let earlier: Vec<(&str, String)> = peers.iter().map(|peer| (peer.name, before::name(peer))).collect();
    let pairs = || suite.ratios.iter().copied().chain(earlier.iter().map(|(now, before)| (*now, before.as_str())));
    let origin = report::origin(suite)?;
    let (mut comparisons, mut failures) = (Vec::new(), Vec::new());
    for scenario in scenarios {
        let mut peers: Vec<&'static Peer> = peers.iter().copied().filter(|peer| scenario.is_for(peer)).collect();
        if peers.is_empty() {
            continue;
        }
        if let Some(folder) = earlier_build {
            peers = before::with_earlier(peers, folder);
        }
        let mut measurements = measure_rounds(scenario, &peers, &binaries, options, &mut failures);
        comparisons.extend(pairs().flat_map(|pair| comparison::lines(scenario, &measurements, pair.into())));
        measurements.retain(|measurement| !before::is_earlier(measurement));
        let broken = measurements.iter().filter(|measurement| measurement.violates_guarantee);
        failures.extend(broken.map(|it| format!("{}, {}: a delivery guarantee was violated", scenario.name, it.peer)));
        let table = report::table(suite, scenario, &measurements, &origin)?;
        println!("\n{table}");
        if !options.dry_run && !options.smoke && options.peer.is_empty() {
            let file = run::root().join(suite.file);
            std::fs::write(&file, report::insert(&std::fs::read_to_string(&file)?, scenario.name, &table)?)?;
            println!("written to {}", suite.file);
        }
    }
    println!("{}", comparisons.join("\n"));
    for failure in &failures {
        println!("failed: {failure}");
    }
    Ok(failures.is_empty())
}

/// Measures the peers in turn, in each round. The error of a measurement is added to `failures`.
fn measure_rounds(
    scenario: &'static Scenario,
    peers: &[&'static Peer],
    binaries: &Path,
    options: &Options,
    failures: &mut Vec<String>,
) -> Vec<Measurement> {
    let rounds = if options.smoke { 1 } else { options.rounds };
    let mut measurements = Vec::new();
    for round in 1..=rounds {
        for group in peers.chunks(if scenario.sharing == Sharing::Together { peers.len() } else { 1 }) {
            let names = group.iter().map(|peer| peer.name).collect::<Vec<_>>().join(" and ");
            println!("--- round {round} of {rounds}: {}, {names}", scenario.name);
            measurements.extend(measure_when_quiet(scenario, group, binaries, options).unwrap_or_else(|error| {
                println!("{error:#}");
                failures.push(format!("{}, {names}, round {round}: {error:#}", scenario.name));
                group.iter().map(|peer| Measurement::of(scenario, peer, &Value::Null)).collect()
            }));
        }
    }
    measurements
}

/// Whether `name` contains one of `parts`; true if `parts` is empty.
fn is_wanted(name: &str, parts: &[String]) -> bool {
    parts.is_empty() || parts.iter().any(|part| name.contains(part))
}

/// Measures the servers in `peers`. Tries up to [`TRIES`] times while other programs load the machine, and returns the
/// least disturbed attempt.
fn measure_when_quiet(
    scenario: &'static Scenario,
    peers: &[&'static Peer],
    binaries: &Path,
    options: &Options,
) -> Result<Vec<Measurement>> {
    let others = |measurements: &[Measurement]| {
        measurements.iter().map(|measurement| measurement.background_cores).fold(0.0, f64::max)
    };
    let measure = || match scenario.load {
        Load::Script(kind, clients) => {
            peers.iter().map(|peer| script::measure(scenario, (kind, clients), peer, binaries, options.smoke)).collect()
        }
        Load::Generator(line) => suite::measure(scenario, &suite::arguments(line, options.smoke), peers, binaries),
    };
    let mut measurements = measure()?;
    let tries = if options.once || options.smoke { 1 } else { TRIES };
    for _ in 1..tries {
        if others(&measurements) <= BACKGROUND_CORES_MAX {
            break;
        }
        println!("other programs used {:.2} cores; measuring again", others(&measurements));
        let again = measure()?;
        if others(&again) < others(&measurements) {
            measurements = again;
        }
    }
    Ok(measurements)
}

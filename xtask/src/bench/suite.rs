//! The definition of a benchmark suite, and one measurement: start the servers, run the generator, collect the results.
//!
//! Invariants: servers run for one measurement and are always stopped; all results come from the generator's report.

use super::{
    background::BackgroundLoad,
    peers::{self, Deployment, Peer, on_core},
    servers,
    wire::Wire,
};
use crate::{run, server::Server};
use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::{path::Path, process::Command};

/// The generator's exit code when it could not keep up. The server may then be faster than measured.
const EXIT_INVALID: i32 = 98;
/// The generator's exit code when one of its checks failed, such as message order. The results are still valid.
const EXIT_EXPECTATION: i32 = 99;
/// The generator options of scenarios that do not set them. The connection rate is one that most servers can accept.
const DEFAULTS: [[&str; 2]; 3] = [["--payload", "128"], ["--procs", "1"], ["--arrivals", "3000"]];
/// A smoke test divides the numbers of members and rooms by this.
pub(super) const SMOKE_DIVISOR: u32 = 50;

/// A benchmark suite: the scenarios and servers whose results form one Markdown page.
pub(super) struct Suite {
    /// The path of the results page, relative to the repository root.
    pub(super) file: &'static str,
    pub(super) scenarios: &'static [Scenario],
    pub(super) peers: &'static [Peer],
    /// The pairs of peers whose comparison is printed.
    pub(super) ratios: &'static [(&'static str, &'static str)],
}

/// A load, and the metrics that are reported for it.
pub(super) struct Scenario {
    pub(super) name: &'static str,
    /// The names of the peers that are measured.
    pub(super) peers: &'static [&'static str],
    pub(super) sharing: Sharing,
    pub(super) wire: Wire,
    pub(super) load: Load,
    pub(super) metrics: &'static [Metric],
}

/// What drives the servers.
#[derive(Clone, Copy)]
pub(super) enum Load {
    /// The preset and the options of `loadtest run`. Members such as `9,9` make the first step a warm-up.
    Generator(&'static str),
    /// A measurement of a script that also starts the servers, and its number of clients.
    Script(&'static str, u32),
}

/// How the benchmarked servers share the machine. Except in a cluster, each peer is one server on core 0, and the
/// generator runs on core 1.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sharing {
    /// Peers are measured one after another.
    Alone,
    /// Peers are measured one after another, each as a cluster. No process is pinned to a core.
    Cluster,
    /// All peers are measured at once. For long scenarios with almost no load.
    Together,
}

/// A table column: its heading and a JSON pointer to its value. `/step` is the last step of the generator's report,
/// `/first` its first step, and `/message_cpu_us` the CPU time for each accepted message. A script has its own fields.
pub(super) struct Metric {
    pub(super) heading: &'static str,
    pub(super) pointer: &'static str,
}

pub(super) const LOST: Metric = Metric { heading: "lost", pointer: "/step/lost" };
pub(super) const REORDERED: Metric = Metric { heading: "reordered", pointer: "/step/reordered" };
pub(super) const CPU: Metric =
    Metric { heading: "CPU-s per M deliveries", pointer: "/step/server/cpu_seconds_per_million" };
pub(super) const RATE: Metric = Metric { heading: "deliveries/s", pointer: "/step/deliveries_per_second" };
pub(super) const CORES: Metric = Metric { heading: "server cores", pointer: "/step/server/cores" };
pub(super) const SATURATED: &[Metric] = &[RATE, CPU, CORES, LOST, REORDERED];

/// The results of one benchmarked server in one scenario and round.
pub(super) struct Measurement {
    pub(super) peer: &'static str,
    /// The values of the scenario's metrics, in order; `None` where the report had no value.
    pub(super) values: Vec<Option<f64>>,
    /// Whether the generator could not keep up.
    pub(super) generator_late: bool,
    /// Whether the peer is Starling and lost, duplicated, refused or reordered a message.
    pub(super) violates_guarantee: bool,
    /// The cores that other programs used during the measurement.
    pub(super) background_cores: f64,
}

impl Measurement {
    /// Takes the scenario's metrics from the `results` of an undisturbed run.
    pub(super) fn of(scenario: &Scenario, peer: &Peer, results: &Value) -> Measurement {
        Measurement {
            peer: peer.name,
            values: scenario.metrics.iter().map(|metric| results.pointer(metric.pointer)?.as_f64()).collect(),
            generator_late: false,
            violates_guarantee: false,
            background_cores: 0.0,
        }
    }

    /// The value of the metric at this index, if the report had one.
    pub(super) fn value(&self, index: usize) -> Option<f64> {
        *self.values.get(index)?
    }
}

impl Scenario {
    pub(super) fn is_for(&self, peer: &Peer) -> bool {
        self.peers.contains(&peer.name)
    }
}

/// The generator's arguments for a [`Load::Generator`]; for a smoke test, with few members and short measurements.
pub(super) fn arguments(line: &str, smoke: bool) -> Vec<String> {
    let shrink = |number: &str| (number.parse().unwrap_or(0) / SMOKE_DIVISOR).max(1).to_string();
    let mut parts = line.split(" --");
    let mut arguments: Vec<String> = ["run"].into_iter().chain(parts.next()).map(str::to_owned).collect();
    arguments.extend(parts.map(|option| match option.split_once(' ') {
        Some((name @ ("members" | "rooms"), list)) if smoke => {
            format!("--{name}={}", list.split(',').map(shrink).collect::<Vec<_>>().join(","))
        }
        Some(("duration", _)) if smoke => "--duration=1s".to_owned(),
        Some(("plan", _)) if smoke => "--plan=0..100@1ms, hold 1s".to_owned(),
        Some((name, value)) => format!("--{name}={value}"),
        None => format!("--{option}"),
    }));
    arguments.extend(DEFAULTS.iter().filter(|[option, _]| !line.contains(option)).map(|pair| pair.join("=")));
    arguments
}

/// Starts the peers, drives each with its own generator, and stops them.
pub(super) fn measure(
    scenario: &'static Scenario,
    arguments: &[String],
    peers: &[&'static Peer],
    binaries: &Path,
) -> Result<Vec<Measurement>> {
    let folder = run::target().join("bench");
    run::empty_folder(&folder)?;
    let background = BackgroundLoad::now()?;
    let is_cluster = scenario.sharing == Sharing::Cluster;
    let start = if is_cluster { servers::start } else { peers::start };
    // Start all servers before any client, whose ephemeral port could be one that a later server needs.
    let mut deployments = Vec::new();
    for (number, peer) in peers.iter().enumerate() {
        let folder = folder.join(number.to_string());
        std::fs::create_dir_all(&folder)?;
        let servers = start(peer, scenario.wire, peer.earlier_build.unwrap_or(binaries), &folder)
            .with_context(|| format!("cannot start {}", peer.name))?;
        deployments.push((*peer, servers, folder));
    }
    let measurements: Result<Vec<Measurement>> = std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (peer, servers, folder) in &deployments {
            let mut load = on_core((!is_cluster).then_some("1"), binaries.join("loadtest"));
            load.args(arguments);
            threads.push(scope.spawn(move || measure_peer(scenario, peer, servers, load, folder)));
        }
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|_| bail!("a measurement thread panicked")))
            .collect()
    });
    drop(deployments);
    let (mut measurements, background_cores) = (measurements?, background.cores()?);
    measurements.iter_mut().for_each(|turn| turn.background_cores = background_cores);
    Ok(measurements)
}

/// Completes the generator's command `load`, and runs it against one peer, whose files are in `folder`.
fn measure_peer(
    scenario: &'static Scenario,
    peer: &'static Peer,
    servers: &Deployment,
    mut load: Command,
    folder: &Path,
) -> Result<Measurement> {
    let report = folder.join("report.json");
    load.args(peer.generator_options).arg("--json").arg(&report);
    let addresses: Vec<String> = servers.servers.iter().map(Server::address).collect();
    scenario.wire.configure_generator(&mut load, &addresses, folder);
    for pid in servers.pids() {
        load.args(["--server-pid", &pid]);
    }
    let code = load.status().context("cannot start loadtest")?.code();
    if !matches!(code, Some(0 | EXIT_INVALID | EXIT_EXPECTATION)) {
        bail!("loadtest ended with {code:?}");
    }
    let report: Value =
        serde_json::from_slice(&std::fs::read(report)?).context("cannot read the generator's report")?;
    let steps = report["steps"].as_array().map_or(&[][..], Vec::as_slice);
    let step = steps.last().context("the report has no step")?;
    let totals = step["server"]["cpu_seconds"].as_f64().zip(step["accepted"].as_f64());
    let message_cpu_us = totals.map(|(seconds, messages)| 1e6 * seconds / messages);
    Ok(Measurement {
        generator_late: code == Some(EXIT_INVALID),
        violates_guarantee: peer.program.is_node() && code == Some(EXIT_EXPECTATION),
        ..Measurement::of(scenario, peer, &json!({ "step": step, "first": steps[0], "message_cpu_us": message_cpu_us }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scenario_overrides_the_default_options_and_a_smoke_test_shrinks_it() {
        let load = "idle --plain --members 1000,1000 --payload 2048 --duration 9s";
        let line = |members, duration| {
            format!(
                "run idle --plain --members={members} --payload=2048 --duration={duration} --procs=1 --arrivals=3000"
            )
        };
        assert_eq!(arguments(load, false).join(" "), line("1000,1000", "9s"));
        assert_eq!(arguments(load, true).join(" "), line("20,20", "1s"));
    }
}

//! The definition of a benchmark suite, and one measurement: start the servers, run the generator, collect the results.
//!
//! Invariants: servers run for one measurement and are always stopped; all results come from the generator's report,
//! except the CPU time of single threads, the traffic of a worker's link and the shares of time slices.

use super::{
    background::BackgroundLoad,
    peers::{self, Deployment, Peer, Program, on_core},
    servers,
    shares::Shares,
    slices,
    threads::Mesh,
    wire::Wire,
};
use crate::{run, server::Server};
use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::{path::Path, process::Command, thread::ScopedJoinHandle};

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
    /// The heading of the results page.
    pub(super) title: &'static str,
    /// What the results mean. It opens the page.
    pub(super) summary: &'static str,
    /// The scenarios whose first metric is drawn below the summary.
    pub(super) charts: &'static [&'static str],
    /// How the suite measures.
    pub(super) method: &'static str,
    /// The path of the results page, relative to the repository root.
    pub(super) file: &'static str,
    /// The options of `cargo xtask bench` that select this suite.
    pub(super) options: &'static str,
    pub(super) scenarios: &'static [Scenario],
    pub(super) peers: &'static [Peer],
    /// The pairs of peers whose comparison is printed. The page has the ratio of the first metric in sliced scenarios.
    pub(super) ratios: &'static [(&'static str, &'static str)],
}

/// A load, and the metrics that are reported for it.
pub(super) struct Scenario {
    pub(super) name: &'static str,
    pub(super) shows: &'static str,
    /// The names of the peers that are measured; empty means all.
    pub(super) peers: &'static [&'static str],
    pub(super) sharing: Sharing,
    pub(super) wire: Wire,
    /// Command and options of the generator, or a script that measures by itself and its arguments.
    pub(super) load: &'static [&'static str],
    pub(super) metrics: &'static [Metric],
}

/// The load of 1,000 rooms of 10 members. `pace` is the generator's option for the rate, with its value.
pub(super) const fn small_rooms<'a>(publishers: &'a str, pace: [&'a str; 2], duration: &'a str) -> [&'a str; 12] {
    rooms(["10000", "1000", publishers], pace, duration)
}

/// The load of that many members, rooms and publishers. With members such as `9,9` it runs twice, and only the second
/// step is reported.
pub(super) const fn rooms<'a>(sizes: [&'a str; 3], pace: [&'a str; 2], duration: &'a str) -> [&'a str; 12] {
    let ([members, rooms, publishers], [option, value]) = (sizes, pace);
    [
        "run",
        "broadcast",
        "--members",
        members,
        "--rooms",
        rooms,
        "--publishers",
        publishers,
        option,
        value,
        "--duration",
        duration,
    ]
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
    /// Each peer runs for a slice of every second, and [`RATE`] is scaled to its share of the time. Suitable for
    /// closed-loop throughput, not for latency.
    Sliced,
}

/// A table column: its heading and a JSON pointer to its value. `/step` is the last step of the generator's report,
/// `/first` its first step, `/found` the result of a rate search, `/mesh` the CPU time of mesh threads, `/threads`
/// the shares of single threads, and `/message` the rate and cost of published messages.
pub(super) struct Metric {
    pub(super) heading: &'static str,
    pub(super) pointer: &'static str,
}

pub(super) const LOST: Metric = Metric { heading: "lost", pointer: "/step/lost" };
pub(super) const REORDERED: Metric = Metric { heading: "reordered", pointer: "/step/reordered" };
pub(super) const CPU: Metric =
    Metric { heading: "CPU-s per M deliveries", pointer: "/step/server/cpu_seconds_per_million" };
pub(super) const RATE: Metric = Metric { heading: "deliveries/s", pointer: "/step/deliveries_per_second" };
pub(super) const P50: Metric = Metric { heading: "p50 ms", pointer: "/step/latency/deliver/p50_ms" };
pub(super) const P99: Metric = Metric { heading: "p99 ms", pointer: "/step/latency/deliver/p99_ms" };
pub(super) const CORES: Metric = Metric { heading: "server cores", pointer: "/step/server/cores" };

/// The results of one benchmarked server in one scenario and round.
pub(super) struct Measurement {
    pub(super) peer: &'static str,
    pub(super) scenario: &'static str,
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
            scenario: scenario.name,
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

    /// Scales the delivery rate of a server that ran for only this share of the time.
    fn in_own_time(mut self, scenario: &Scenario, share: f64) -> Measurement {
        if let Some(at) = scenario.metrics.iter().position(|metric| metric.pointer == RATE.pointer) {
            self.values[at] = self.values[at].map(|rate| rate / share);
        }
        self
    }
}

impl Scenario {
    pub(super) fn is_for(&self, peer: &Peer) -> bool {
        self.peers.is_empty() || self.peers.contains(&peer.name)
    }

    /// The generator's command and options; for a smoke test, with few members and short measurements.
    fn arguments(&self, smoke: bool) -> Vec<String> {
        let mut arguments: Vec<String> = self.load.iter().map(ToString::to_string).collect();
        for at in (1..arguments.len()).filter(|_| smoke) {
            let shrink = |number: &str| (number.parse().unwrap_or(0) / SMOKE_DIVISOR).max(1).to_string();
            arguments[at] = match self.load[at - 1] {
                "--members" | "--rooms" => self.load[at].split(',').map(shrink).collect::<Vec<_>>().join(","),
                "--duration" | "--each" => "1s".to_owned(),
                "--plan" => "0..100@1ms, hold 1s".to_owned(),
                _ => continue,
            };
        }
        let defaults = DEFAULTS.iter().filter(|[option, _]| !self.load.contains(option));
        arguments.extend(defaults.flatten().map(ToString::to_string));
        arguments
    }
}

/// Starts the peers, drives each with its own generator, and stops them.
pub(super) fn measure(
    scenario: &'static Scenario,
    peers: &[&'static Peer],
    binaries: &Path,
    smoke: bool,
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
            load.args(scenario.arguments(smoke));
            threads.push(scope.spawn(move || measure_peer(scenario, peer, servers, load, folder)));
        }
        let shares = if scenario.sharing == Sharing::Sliced {
            let pids: Vec<Vec<String>> = deployments.iter().map(|(_, servers, _)| servers.pids().collect()).collect();
            slices::alternate(&pids, || threads.iter().all(ScopedJoinHandle::is_finished))?
        } else {
            vec![1.0; deployments.len()]
        };
        let measurements =
            threads.into_iter().map(|thread| thread.join().unwrap_or_else(|_| bail!("a measurement thread panicked")));
        measurements.zip(shares).map(|(turn, share)| Ok(turn?.in_own_time(scenario, share))).collect()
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
    let needs = |pointer: &str| scenario.metrics.iter().any(|metric| metric.pointer.starts_with(pointer));
    let mesh = if needs("/mesh") && peer.program == Program::Starling { Some(Mesh::watch(servers)?) } else { None };
    let report = folder.join("report.json");
    load.args(peer.generator_options).arg("--json").arg(&report);
    let addresses: Vec<String> = servers.servers.iter().map(Server::address).collect();
    scenario.wire.configure_generator(&mut load, &addresses, folder);
    for pid in servers.pids() {
        load.args(["--server-pid", &pid]);
    }
    let (status, shares) = if needs("/threads") {
        Shares::sample(servers, &mut load).map(|(status, shares)| (status, Some(shares)))?
    } else {
        (load.status().context("cannot start loadtest")?, None)
    };
    let code = status.code();
    if !matches!(code, Some(0 | EXIT_INVALID | EXIT_EXPECTATION)) {
        bail!("loadtest ended with {code:?}");
    }
    let report: Value =
        serde_json::from_slice(&std::fs::read(report)?).context("cannot read the generator's report")?;
    let steps = report["steps"].as_array().map_or(&[][..], Vec::as_slice);
    let step = steps.last().context("the report has no step")?;
    let mesh = mesh.map(|mesh| mesh.results(servers, step)).transpose()?;
    let message = per_message(step, servers.link_bytes()?);
    let threads = shares.map(|shares| shares.results(step)).transpose()?;
    let (first, found) = (&steps[0], &report["found"]);
    let measured =
        json!({ "step": step, "first": first, "found": found, "mesh": mesh, "threads": threads, "message": message });
    Ok(Measurement {
        generator_late: code == Some(EXIT_INVALID) || is_search_ended_by_generator(found, steps),
        // Rate searches are exempt: they fail by reaching the machine's limit, which violates no guarantee.
        violates_guarantee: peer.program.is_node() && code == Some(EXIT_EXPECTATION) && found.is_null(),
        ..Measurement::of(scenario, peer, &measured)
    })
}

/// The rate of a step's accepted messages, and the CPU time and link traffic of each.
fn per_message(step: &Value, link_bytes: Option<f64>) -> Value {
    let messages = step["accepted"].as_f64().filter(|messages| *messages > 0.0);
    let each = |total: Option<f64>| Some(total? / messages?);
    json!({
        "per_second": messages.zip(step["seconds"].as_f64()).map(|(messages, seconds)| messages / seconds),
        "cpu_us": each(step["server"]["cpu_seconds"].as_f64()).map(|seconds| seconds * 1e6),
        "link_bytes": each(link_bytes),
    })
}

/// Whether the generator could not keep up at the rate that ended a search.
fn is_search_ended_by_generator(found: &Value, steps: &[Value]) -> bool {
    let ended_it = |step: &&Value| found.is_object() && step["pace"]["open"]["per_second"] == found["failed_at"];
    let is_late = |step: &Value| step["generator"]["invalid"].as_array().is_some_and(|reasons| !reasons.is_empty());
    steps.iter().filter(ended_it).any(is_late)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scenario_overrides_the_default_options_and_a_smoke_test_shrinks_it() {
        let load = &["run", "idle", "--members", "1000,1000", "--payload", "2048", "--duration", "9s"];
        let (sharing, wire) = (Sharing::Alone, Wire::Plain);
        let scenario = Scenario { name: "", shows: "", peers: &[], sharing, wire, load, metrics: &[] };
        let line = |members, duration| {
            format!(
                "run idle --members {members},{members} --payload 2048 --duration {duration} --procs 1 --arrivals 3000"
            )
        };
        assert_eq!([false, true].map(|smoke| scenario.arguments(smoke).join(" ")), [line(1000, "9s"), line(20, "1s")]);
    }

    #[test]
    fn a_search_is_marked_only_if_the_generator_was_late_where_it_ended() {
        let step = |rate: f64, invalid: &[&str]| {
            let pace = json!({ "open": { "per_second": rate } });
            json!({ "pace": pace, "generator": { "invalid": invalid } })
        };
        let found = json!({ "rate": 10.0, "failed_at": 20.0 });
        assert!(is_search_ended_by_generator(&found, &[step(10.0, &[]), step(20.0, &["late"])]));
        assert!(!is_search_ended_by_generator(&found, &[step(40.0, &["late"]), step(20.0, &[])]));
        assert!(!is_search_ended_by_generator(&Value::Null, &[step(20.0, &["late"])]));
    }
}

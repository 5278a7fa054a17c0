//! Who is compared in what, and one heat of it: fresh servers, the generator, and what came out.
//!
//! Invariants: servers live for one heat and are ended whatever happens; the generator's own report is the only source of
//! figures, but for the time of mesh threads and of slices.

use super::{
    mesh::Mesh,
    others::Others,
    peers::{Peer, Program, Team, on_core},
    slices,
};
use crate::run;
use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::{path::Path, thread::ScopedJoinHandle};

/// What the generator exits with when it was too slow itself: the server may be better than its figures.
const EXIT_INVALID: i32 = 98;
/// A check of the generator failed (a peer reorders, for example); its figures are valid.
const EXIT_EXPECTATION: i32 = 99;
/// What all loads have in common. New clients come as fast as most servers take them.
const COMMON: [&str; 6] = ["--payload", "128", "--procs", "1", "--arrivals", "3000"];

/// One page: loads, and who bears them.
pub(super) struct Contest {
    /// The heading of the page.
    pub(super) title: &'static str,
    /// What it says before the tables.
    pub(super) about: &'static str,
    /// Where it is written to.
    pub(super) file: &'static str,
    /// Options of the command that makes it.
    pub(super) options: &'static str,
    pub(super) scenarios: &'static [Scenario],
    pub(super) peers: &'static [Peer],
    /// Whose figures are shown as parts of whose.
    pub(super) ratios: &'static [(&'static str, &'static str)],
    /// Where the generator runs; it shares the machine if that is nowhere in particular.
    pub(super) generator_core: Option<&'static str>,
    /// Starts a peer with the binaries of the first folder; the second one is its own.
    pub(super) start: fn(&Peer, &Path, &Path) -> Result<Team>,
}

/// A load, and which of its figures matter.
pub(super) struct Scenario {
    pub(super) name: &'static str,
    pub(super) shows: &'static str,
    /// For whom it says something; for everybody if nobody is named.
    pub(super) peers: &'static [&'static str],
    pub(super) sharing: Sharing,
    /// Command and options of the generator.
    pub(super) load: &'static [&'static str],
    pub(super) figures: &'static [Figure],
}

/// How peers share the machine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sharing {
    /// One after the other.
    Alone,
    /// All at the same time, in the first round only: the load is none, and takes long.
    Together,
    /// Each for a part of every second (`slices`); [`RATE`] counts its own time only. For loads that wait for the server, and not for
    /// latencies.
    Sliced,
}

/// A figure: its heading, and where it is in what was measured: `/step` is the last of the generator's report, `/found`
/// what it searched for, `/mesh` the time of mesh threads.
pub(super) struct Figure {
    pub(super) heading: &'static str,
    pub(super) place: &'static str,
}

pub(super) const LOST: Figure = Figure { heading: "lost", place: "/step/lost" };
pub(super) const REORDERED: Figure = Figure { heading: "reordered", place: "/step/reordered" };
pub(super) const CPU: Figure =
    Figure { heading: "CPU-s per M deliveries", place: "/step/server/cpu_seconds_per_million" };
pub(super) const RATE: Figure = Figure { heading: "deliveries/s", place: "/step/deliveries_per_second" };
pub(super) const P50: Figure = Figure { heading: "p50 ms", place: "/step/latency/deliver/p50_ms" };
pub(super) const P99: Figure = Figure { heading: "p99 ms", place: "/step/latency/deliver/p99_ms" };
pub(super) const CORES: Figure = Figure { heading: "server cores", place: "/step/server/cores" };

/// What one turn measured.
pub(super) struct Turn {
    pub(super) peer: &'static str,
    pub(super) scenario: &'static str,
    /// In the order of the scenario's figures; nothing where the report had none.
    pub(super) figures: Vec<Option<f64>>,
    /// Whether the generator was too slow itself.
    pub(super) generator_late: bool,
    /// It is ours, and lost, repeated, refused or reordered something.
    pub(super) is_broken: bool,
    /// Cores that everybody else used meanwhile.
    pub(super) others_cores: f64,
}

impl Turn {
    /// The scenario's figure of this number, if the report had it.
    pub(super) fn figure(&self, index: usize) -> Option<f64> {
        *self.figures.get(index)?
    }

    /// With the rate of a server that ran for this part of the time.
    fn in_own_time(mut self, scenario: &Scenario, share: f64) -> Turn {
        if let Some(at) = scenario.figures.iter().position(|figure| figure.place == RATE.place) {
            self.figures[at] = self.figures[at].map(|rate| rate / share);
        }
        self
    }
}

impl Scenario {
    pub(super) fn is_for(&self, peer: &Peer) -> bool {
        self.peers.is_empty() || self.peers.contains(&peer.name)
    }
}

/// Starts the peers, drives each with a generator of its own, ends them.
pub(super) fn heat(
    contest: &Contest,
    scenario: &'static Scenario,
    peers: &[&'static Peer],
    binaries: &Path,
) -> Result<Vec<Turn>> {
    let folder = run::target().join("bench");
    if folder.exists() {
        std::fs::remove_dir_all(&folder)?;
    }
    let others = Others::now()?;
    // All before the first client comes, which might take the port that the next one wants.
    let mut teams = Vec::new();
    for (number, peer) in peers.iter().enumerate() {
        let folder = folder.join(number.to_string());
        std::fs::create_dir_all(&folder)?;
        let team = (contest.start)(peer, binaries, &folder).with_context(|| format!("cannot start {}", peer.name))?;
        teams.push((*peer, team, folder.join("report.json")));
    }
    let turns: Result<Vec<Turn>> = std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (peer, team, report) in &teams {
            threads.push(scope.spawn(move || turn(contest, scenario, peer, team, binaries, report)));
        }
        let shares = if scenario.sharing == Sharing::Sliced {
            let pids: Vec<Vec<String>> = teams.iter().map(|(_, team, _)| team.pids().collect()).collect();
            slices::alternate(&pids, || threads.iter().all(ScopedJoinHandle::is_finished))?
        } else {
            vec![1.0; teams.len()]
        };
        let turns = threads.into_iter().map(|thread| thread.join().unwrap_or_else(|_| bail!("a turn panicked")));
        turns.zip(shares).map(|(turn, share)| Ok(turn?.in_own_time(scenario, share))).collect()
    });
    drop(teams);
    let (mut turns, others_cores) = (turns?, others.cores()?);
    turns.iter_mut().for_each(|turn| turn.others_cores = others_cores);
    Ok(turns)
}

fn turn(
    contest: &Contest,
    scenario: &'static Scenario,
    peer: &'static Peer,
    team: &Team,
    binaries: &Path,
    report: &Path,
) -> Result<Turn> {
    let asks_mesh = scenario.figures.iter().any(|figure| figure.place.starts_with("/mesh"));
    let mesh = if asks_mesh && peer.program == Program::Ours { Some(Mesh::watch(team)?) } else { None };
    let mut load = on_core(contest.generator_core, binaries.join("loadtest"));
    load.args(scenario.load).args(COMMON).args(peer.talk).arg("--json").arg(report);
    for server in &team.servers {
        load.args(["--target", &format!("http://{}", server.address())]);
    }
    for pid in team.pids() {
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
    let mesh = mesh.map(|mesh| mesh.figures(team, step["accepted"].as_f64().unwrap_or_default())).transpose()?;
    let measured = json!({ "step": step, "found": report["found"], "mesh": mesh });
    Ok(Turn {
        peer: peer.name,
        scenario: scenario.name,
        figures: scenario.figures.iter().map(|figure| measured.pointer(figure.place).and_then(Value::as_f64)).collect(),
        generator_late: code == Some(EXIT_INVALID) || is_search_ended_by_generator(&report["found"], steps),
        // A search that finds no rate has found the limit of the machine.
        is_broken: peer.program == Program::Ours && code == Some(EXIT_EXPECTATION) && report["found"].is_null(),
        others_cores: 0.0,
    })
}

/// Whether the rate at which a search ended was too much for the generator too.
fn is_search_ended_by_generator(found: &Value, steps: &[Value]) -> bool {
    let ended_it = |step: &&Value| found.is_object() && step["pace"]["open"]["per_second"] == found["failed_at"];
    let is_late = |step: &Value| step["generator"]["invalid"].as_array().is_some_and(|reasons| !reasons.is_empty());
    steps.iter().filter(ended_it).any(is_late)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_is_marked_only_if_the_generator_was_late_where_it_ended() {
        let step = |rate: f64, invalid: &[&str]| json!({ "pace": { "open": { "per_second": rate } }, "generator": { "invalid": invalid } });
        let found = json!({ "rate": 10.0, "failed_at": 20.0 });
        assert!(is_search_ended_by_generator(&found, &[step(10.0, &[]), step(20.0, &["late"])]));
        assert!(!is_search_ended_by_generator(&found, &[step(40.0, &["late"]), step(20.0, &[])]));
        assert!(!is_search_ended_by_generator(&Value::Null, &[step(20.0, &["late"])]));
    }
}

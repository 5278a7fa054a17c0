//! The steps of a run, as data: which nodes stop, how, which disks are erased, and which nodes start.
//!
//! Invariants: a plan depends only on the seed and the requested kinds; between steps the first three or the first five
//! nodes run, as in a StatefulSet.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::ValueEnum;

use crate::rng::Rng;

/// The number of nodes at the start and after a scale down.
pub(super) const SMALL: usize = 3;
/// The number of nodes after a scale up.
pub(super) const LARGE: usize = 5;

/// What an operator does in one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Kind {
    /// SIGTERM to one node, which starts again.
    Restart,
    /// SIGKILL to one node, which starts again.
    Crash,
    /// SIGTERM or SIGKILL to one node, which starts again with an empty data directory.
    NewDisk,
    /// Three nodes become five.
    ScaleUp,
    /// SIGTERM to two of five nodes at once.
    ScaleDown,
    /// Every node restarts, one at a time.
    RollingRestart,
    /// SIGTERM to all nodes at once; all start again.
    FullStop,
    /// SIGTERM to all three nodes at once; five start.
    FullStopGrow,
}

impl Kind {
    pub(super) const ALL: [Kind; 8] = [
        Kind::Restart,
        Kind::Crash,
        Kind::NewDisk,
        Kind::ScaleUp,
        Kind::ScaleDown,
        Kind::RollingRestart,
        Kind::FullStop,
        Kind::FullStopGrow,
    ];

    fn is_possible_with(self, nodes: usize) -> bool {
        match self {
            Kind::ScaleUp | Kind::FullStopGrow => nodes == SMALL,
            Kind::ScaleDown => nodes == LARGE,
            Kind::Restart | Kind::Crash | Kind::NewDisk | Kind::RollingRestart | Kind::FullStop => true,
        }
    }

    /// The name on the command line.
    fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// One or more changes, after which all history is read back.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) name: String,
    pub(super) changes: Vec<Change>,
}

/// One change, made while the cluster can safely lose a node. The fields are applied in declaration order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Change {
    /// The nodes that stop, all at once.
    pub(super) stop: Vec<usize>,
    /// Whether the nodes in `stop` get SIGKILL instead of SIGTERM.
    pub(super) kill: bool,
    pub(super) pause: Duration,
    /// The nodes whose data directories are deleted.
    pub(super) erase: Vec<usize>,
    /// The binary of the nodes that start from now on.
    pub(super) binary: Option<PathBuf>,
    /// The nodes that start, all at once.
    pub(super) start: Vec<usize>,
}

impl Change {
    fn restart(nodes: Vec<usize>) -> Change {
        Change { stop: nodes.clone(), start: nodes, ..Change::default() }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let action = |verb: &str, nodes: &[usize]| {
            let names: String = nodes.iter().map(|node| format!(" gw-{node}")).collect();
            (!nodes.is_empty()).then(|| format!("{verb}{names}"))
        };
        let actions = [
            action(if self.kill { "SIGKILL" } else { "SIGTERM" }, &self.stop),
            (!self.pause.is_zero()).then(|| format!("wait {} ms", self.pause.as_millis())),
            action("erase", &self.erase),
            action(if self.binary.is_some() { "start the new binary on" } else { "start" }, &self.start),
        ];
        f.write_str(&actions.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}

/// The steps that restart each of the first three nodes with `binary`.
pub(super) fn upgrade(binary: &Path) -> Vec<Step> {
    let change = |node| Change { binary: Some(binary.to_owned()), ..Change::restart(vec![node]) };
    (0..SMALL).map(|node| Step { name: "upgrade".to_owned(), changes: vec![change(node)] }).collect()
}

/// Makes the steps for a cluster that starts with three nodes.
pub(super) struct Planner {
    rng: Rng,
    /// The number of nodes that run after the steps planned so far.
    nodes: usize,
}

impl Planner {
    pub(super) fn new(seed: u64) -> Planner {
        Planner { rng: Rng::new(seed), nodes: SMALL }
    }

    /// Random steps. Kinds are drawn without replacement for as long as a remaining one is possible, so the first eight
    /// steps include every kind.
    pub(super) fn random(mut self, count: usize) -> Vec<Step> {
        let (mut steps, mut unused) = (Vec::new(), Vec::new());
        while steps.len() < count {
            let possible: Vec<Kind> =
                unused.iter().copied().filter(|kind: &Kind| kind.is_possible_with(self.nodes)).collect();
            match self.rng.pick(&possible) {
                Some(&kind) => {
                    unused.retain(|other| *other != kind);
                    steps.push(self.step(kind));
                }
                None => unused = Kind::ALL.to_vec(),
            }
        }
        steps
    }

    /// Steps of these kinds; an error if one is not possible at its position.
    pub(super) fn listed(mut self, kinds: &[Kind]) -> Result<Vec<Step>> {
        let mut steps = Vec::new();
        for (number, kind) in (1..).zip(kinds) {
            let (name, nodes) = (kind.name(), self.nodes);
            ensure!(kind.is_possible_with(nodes), "--kinds: step {number}, {name}, is not possible with {nodes} nodes");
            steps.push(self.step(*kind));
        }
        Ok(steps)
    }

    fn step(&mut self, kind: Kind) -> Step {
        let all: Vec<usize> = (0..self.nodes).collect();
        let extra: Vec<usize> = (SMALL..LARGE).collect();
        let one = vec![self.rng.pick(&all).copied().unwrap_or(0)];
        // Vary the downtime, so that a node restarts sometimes before the others have declared it down, and sometimes
        // after.
        let pause = Duration::from_millis(self.rng.between(0, 3_000));
        let coin = self.rng.between(0, 2) == 1;
        // A node that was scaled down returns either with its stale disk or with an empty one.
        let erase = if coin { extra.clone() } else { Vec::new() };
        let changes = match kind {
            Kind::Restart => vec![Change { pause, ..Change::restart(one) }],
            Kind::Crash => vec![Change { kill: true, pause, ..Change::restart(one) }],
            Kind::NewDisk => vec![Change { kill: coin, pause, erase: one.clone(), ..Change::restart(one) }],
            Kind::ScaleUp => vec![Change { erase, start: extra, ..Change::default() }],
            Kind::ScaleDown => vec![Change { stop: extra, ..Change::default() }],
            Kind::RollingRestart => all.iter().rev().map(|node| Change::restart(vec![*node])).collect(),
            Kind::FullStop => vec![Change::restart(all)],
            Kind::FullStopGrow => vec![Change { stop: all, erase, start: (0..LARGE).collect(), ..Change::default() }],
        };
        self.nodes = changes.iter().fold(self.nodes, |nodes, change| nodes - change.stop.len() + change.start.len());
        Step { name: kind.name(), changes }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_first_eight_steps_of_every_seed_include_every_kind() {
        for seed in 0..200 {
            let names: BTreeSet<String> = Planner::new(seed).random(8).into_iter().map(|step| step.name).collect();
            assert_eq!(names, Kind::ALL.into_iter().map(Kind::name).collect(), "seed {seed}");
        }
    }

    #[test]
    fn the_seed_determines_the_plan() {
        assert_eq!(Planner::new(7).random(30), Planner::new(7).random(30));
        assert_ne!(Planner::new(7).random(30), Planner::new(8).random(30));
    }

    #[test]
    fn no_plan_destroys_more_than_the_cluster_is_guaranteed_to_survive() {
        for seed in 0..50 {
            let mut running: BTreeSet<usize> = (0..SMALL).collect();
            for change in Planner::new(seed).random(40).into_iter().flat_map(|step| step.changes) {
                let disks_lost = change.erase.iter().filter(|node| running.contains(node)).count();
                assert!(disks_lost <= 1 && (!change.kill || change.stop.len() == 1), "{change}");
                assert!(change.stop.iter().all(|node| running.remove(node)), "{change}");
                assert!(change.erase.iter().all(|node| !running.contains(node)), "{change}");
                assert!(change.start.iter().all(|node| running.insert(*node)), "{change}");
                assert!([SMALL, LARGE].contains(&running.len()), "{change}");
            }
        }
    }

    #[test]
    fn a_listed_step_that_is_not_possible_is_refused() {
        assert_eq!(Planner::new(1).listed(&[Kind::ScaleUp, Kind::ScaleDown]).unwrap().len(), 2);
        let error = Planner::new(1).listed(&[Kind::Crash, Kind::ScaleDown]).unwrap_err();
        assert_eq!(error.to_string(), "--kinds: step 2, scale-down, is not possible with 3 nodes");
    }
}

//! The steps of a run, as data: which nodes stop, how, what happens to their disks, and when they start.
//!
//! Invariants: a plan depends only on the seed and the requested kinds; between steps the first three or the first five
//! nodes run, as in a StatefulSet.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::ValueEnum;
use fastrand::Rng;

use super::action::{Action, Change};

/// The number of nodes at the start and after a scale down.
pub(super) const SMALL: usize = 3;
/// The number of nodes after a scale up.
pub(super) const LARGE: usize = 5;

/// What happens in one step.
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
    /// SIGKILL to two nodes at once, which return one after the other.
    DoubleCrash,
    /// SIGTERM or SIGKILL to all nodes, which return late and in any order.
    LateDisks,
    /// One node returns with an old copy of its data directory.
    OldCopy,
    /// All nodes return with old copies, which were taken together or one after the other.
    Restore,
    /// Bits flip in messages on every disk.
    FlipBodies,
    /// Bits flip in one node's catalog or segment logs.
    FlipIndex,
    /// The disks of some or all nodes are full for a while.
    FullDisk,
    /// History is deleted while one node is down.
    Delete,
}

impl Kind {
    pub(super) fn all() -> &'static [Kind] {
        Kind::value_variants()
    }

    /// The kinds from `DoubleCrash` on.
    pub(super) fn faults() -> &'static [Kind] {
        &Kind::all()[Kind::DoubleCrash as usize..]
    }

    /// The number of nodes before and after the step, if it changes that number.
    fn scales(self) -> Option<(usize, usize)> {
        let up = matches!(self, Kind::ScaleUp | Kind::FullStopGrow).then_some((SMALL, LARGE));
        up.or((self == Kind::ScaleDown).then_some((LARGE, SMALL)))
    }

    fn is_possible_with(self, nodes: usize) -> bool {
        self.scales().is_none_or(|(before, _)| before == nodes)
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

/// The steps that take three nodes to the `new` binary, back to the `old` one, and to the new one again. The history of
/// a few rooms is deleted before each restart.
pub(super) fn upgrade(old: &Path, new: &Path) -> Vec<Step> {
    let rolls = [("upgrade", new), ("roll-back", old), ("upgrade", new)];
    let restarts = rolls.into_iter().flat_map(|roll| (0..SMALL).map(move |node| (roll, node)));
    let step = |(seed, ((name, binary), node)): (u64, ((&str, &Path), usize))| {
        let mut change = Change::restart(&[node], [Action::Upgrade(binary.to_owned())]);
        change.actions.insert(0, Action::Delete(seed));
        Step { name: name.to_owned(), changes: vec![change] }
    };
    (0..).zip(restarts).map(step).collect()
}

/// Makes the steps for a cluster that starts with three nodes.
pub(super) struct Planner {
    rng: Rng,
    /// The number of nodes that run after the steps planned so far.
    nodes: usize,
}

impl Planner {
    pub(super) fn new(seed: u64) -> Planner {
        Planner { rng: Rng::with_seed(seed), nodes: SMALL }
    }

    /// Random steps. Kinds are drawn without replacement for as long as a remaining one is possible.
    pub(super) fn random(mut self, kinds: &[Kind], count: usize) -> Vec<Step> {
        let (mut steps, mut unused) = (Vec::new(), Vec::new());
        while steps.len() < count {
            let possible: Vec<Kind> =
                unused.iter().copied().filter(|kind: &Kind| kind.is_possible_with(self.nodes)).collect();
            match self.rng.choice(&possible) {
                Some(&kind) => {
                    unused.retain(|other| *other != kind);
                    steps.push(self.step(kind));
                }
                None => unused = kinds.to_vec(),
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
        let changes = self.changes(kind);
        self.nodes = kind.scales().map_or(self.nodes, |(_, after)| after);
        Step { name: kind.name(), changes }
    }

    fn changes(&mut self, kind: Kind) -> Vec<Change> {
        use Action::{AwaitRepairs, Erase, FlipBodies, FlipIndex, Kill, Start, Stop};
        let mut all: Vec<usize> = (0..self.nodes).collect();
        all.sort_by_cached_key(|_| self.seed());
        let (one, extra) = (vec![all[0]], (SMALL..LARGE).collect::<Vec<_>>());
        // Vary the downtime, so that a node restarts sometimes before the others have declared it down, and sometimes
        // after.
        let pause = self.wait(0, 3);
        // A node that was scaled down returns either with its stale disk or with an empty one.
        let erase = self.coin().then(|| Erase(extra.clone()));
        let change = match kind {
            Kind::Restart => Change::restart(&one, [pause]),
            Kind::Crash => Change::keeping_positions([Kill(one.clone()), pause, Start(one)]),
            Kind::NewDisk => Change::keeping_positions([self.end(&one), pause, Erase(one.clone()), Start(one)]),
            Kind::ScaleUp => Change::keeping_positions(erase.into_iter().chain([Start(extra)])),
            Kind::ScaleDown => Change::keeping_positions([Stop(extra)]),
            Kind::RollingRestart => return all.chunks(1).map(|node| Change::restart(node, [])).collect(),
            Kind::FullStop => Change::restart(&all, []),
            Kind::FullStopGrow => {
                Change::keeping_positions([Stop(all)].into_iter().chain(erase).chain([Start((0..LARGE).collect())]))
            }
            Kind::DoubleCrash => Change::merging([Kill(all[..2].to_vec())].into_iter().chain(self.late(&all[..2]))),
            Kind::LateDisks => Change::merging([self.end(&all), Start(one)].into_iter().chain(self.late(&all[1..]))),
            Kind::OldCopy => return self.old_copy(&all),
            Kind::Restore => return self.restore(&all),
            Kind::FlipBodies => {
                let flip = FlipBodies(all.clone(), self.seed());
                Change::keeping_positions([Stop(all.clone()), flip, Start(all), AwaitRepairs])
            }
            Kind::FlipIndex => Change::keeping_positions([self.end(&one), FlipIndex(all[0], self.seed()), Start(one)]),
            Kind::FullDisk => self.full_disk(&all),
            Kind::Delete => Change::keeping_positions([self.end(&one), self.delete(), pause, Start(one)]),
        };
        vec![change]
    }

    /// Starts the nodes one by one, often after the others have stopped waiting for them and have deleted history.
    fn late(&mut self, nodes: &[usize]) -> Vec<Action> {
        let start = |node: &usize| {
            [Some(self.wait(0, 9)), self.coin().then(|| self.delete()), Some(Action::Start(vec![*node]))]
        };
        nodes.iter().flat_map(start).flatten().collect()
    }

    /// The old copy either joins the running cluster, or is the first to start after a full stop.
    fn old_copy(&mut self, all: &[usize]) -> Vec<Change> {
        let (one, others) = all.split_at(1);
        let mut copy = Change::restart(one, [Action::Copy(one.to_vec())]);
        copy.actions.push(self.delete());
        let (back, start) = (Action::CopyBack(one.to_vec()), Action::Start(one.to_vec()));
        if self.coin() {
            return vec![copy, Change::keeping_positions([self.end(one), back, start])];
        }
        vec![copy, Change::merging([self.end(all), back, start].into_iter().chain(self.late(others)))]
    }

    fn restore(&mut self, all: &[usize]) -> Vec<Change> {
        let groups = all.chunks(if self.coin() { all.len() } else { 1 });
        let copies = groups.map(|nodes| Change::restart(nodes, [Action::Copy(nodes.to_vec())]));
        let back = Change::merging([self.end(all), Action::CopyBack(all.to_vec()), Action::Start(all.to_vec())]);
        copies.chain([back]).collect()
    }

    fn full_disk(&mut self, all: &[usize]) -> Change {
        let full = &all[..self.rng.choice([1, 2, all.len()]).unwrap_or(1)];
        // With more full disks, the cluster may refuse a deletion.
        let delete = (full.len() == 1).then(|| self.delete());
        let free = [self.wait(2, 8), Action::Free(full.to_vec())];
        Change::keeping_positions([Action::Fill(full.to_vec())].into_iter().chain(delete).chain(free))
    }

    fn end(&mut self, nodes: &[usize]) -> Action {
        if self.coin() { Action::Kill(nodes.to_vec()) } else { Action::Stop(nodes.to_vec()) }
    }

    fn wait(&mut self, from_seconds: u64, to_seconds: u64) -> Action {
        Action::Wait(Duration::from_millis(self.rng.u64(from_seconds * 1_000..to_seconds * 1_000)))
    }

    fn delete(&mut self) -> Action {
        Action::Delete(self.seed())
    }

    fn coin(&mut self) -> bool {
        self.rng.bool()
    }

    fn seed(&mut self) -> u64 {
        self.rng.u64(..)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn random(seed: u64, count: usize) -> Vec<Step> {
        Planner::new(seed).random(Kind::all(), count)
    }

    #[test]
    fn the_first_steps_of_every_seed_include_every_kind() {
        for seed in 0..200 {
            let names: BTreeSet<String> = random(seed, Kind::all().len()).into_iter().map(|step| step.name).collect();
            assert_eq!(names, Kind::all().iter().map(|kind| kind.name()).collect(), "seed {seed}");
        }
    }

    #[test]
    fn the_seed_determines_the_plan() {
        assert_eq!(random(7, 30), random(7, 30));
        assert_ne!(random(7, 30), random(8, 30));
    }

    #[test]
    fn no_plan_destroys_more_than_the_cluster_is_guaranteed_to_survive() {
        for seed in 0..50 {
            let mut running: BTreeSet<usize> = (0..SMALL).collect();
            for change in random(seed, 40).into_iter().flat_map(|step| step.changes) {
                let before = running.clone();
                for action in &change.actions {
                    if let Action::Kill(nodes) | Action::Erase(nodes) | Action::CopyBack(nodes) = action {
                        let lost = nodes.iter().filter(|node| before.contains(node)).count();
                        assert!(lost <= 1 || !change.keeps_positions, "{change}");
                    }
                    if let Action::Stop(nodes) | Action::Kill(nodes) = action {
                        assert!(nodes.iter().all(|node| running.remove(node)), "{change}");
                    } else if let Action::Start(nodes) = action {
                        assert!(nodes.iter().all(|node| running.insert(*node)), "{change}");
                    } else if let Action::Erase(nodes) | Action::Copy(nodes) | Action::CopyBack(nodes) = action {
                        assert!(nodes.iter().all(|node| !running.contains(node)), "{change}");
                    }
                }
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

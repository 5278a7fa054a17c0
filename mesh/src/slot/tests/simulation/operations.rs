//! Operator scenarios on a cluster with much history and slow stores. Each step waits until the cluster reports that it
//! is safe.
//!
//! Invariant, checked whenever the cluster becomes safe: all earlier history is durable on two running nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::{Key, Ms, Simulation, convergence::CONVERGES_WITHIN, probe};

/// The time that a slow store needs for one frame.
const FRAME_COST: Ms = 10;
/// How long a cluster with slow stores may take to converge.
const COPIES_WITHIN: Ms = 300_000;

/// The acked messages that must survive the scenario, and whether the cluster last reported that it can lose a node.
#[derive(Default)]
pub(super) struct Archive {
    keys: BTreeSet<Key>,
    was_safe: bool,
}

impl Simulation {
    /// Whether the nodes report that any one of them may be lost, as `starling status` does.
    pub(super) fn is_safe(&self) -> bool {
        let census = self.census();
        let serving = self.nodes.iter().filter(|node| node.takes_clients()).count();
        serving >= 3 && census.single_copy + census.replica_syncing == 0 && self.is_agreed()
    }

    /// When the cluster starts to report that it is safe, checks that every archived message is durable on two nodes.
    pub(super) fn check_archive(&mut self) {
        if self.archive.keys.is_empty() {
            return;
        }
        let safe = self.is_safe();
        if std::mem::replace(&mut self.archive.was_safe, safe) || !safe {
            return;
        }
        let mut copies: BTreeMap<Key, usize> = BTreeMap::new();
        for node in self.nodes.iter_mut().filter(|node| node.is_up()) {
            node.store.commit(self.now);
            for key in node.store.safe_frames().filter_map(|frame| Key::decode(&frame.payload)) {
                *copies.entry(key).or_default() += 1;
            }
        }
        let at_risk = self.archive.keys.iter().filter(|key| copies.get(key).is_none_or(|copies| *copies < 2)).count();
        if at_risk > 0 {
            self.checker
                .report(format!("the cluster reports that it is safe, and {at_risk} messages are not on two disks"));
        }
        self.count("safe again");
    }

    /// Publishes much history, then slows the publishers and the stores down.
    fn fill(&mut self) -> Option<()> {
        self.pass(20_000)?;
        self.publishers.iter_mut().for_each(|publisher| publisher.every = 1_000);
        self.archive.keys =
            self.checker.messages.iter().filter(|(_, record)| record.ack.is_some()).map(|(key, _)| *key).collect();
        self.pass(1_000)?;
        self.nodes.iter_mut().for_each(|node| node.store.frame_cost = FRAME_COST);
        Some(())
    }

    pub(super) fn wait_until(&mut self, what: &str, holds: impl Fn(&Simulation) -> bool) -> Option<()> {
        let since = self.now;
        while !holds(self) {
            self.pass(100)?;
            if self.now > since + COPIES_WITHIN {
                self.checker.report(format!("stuck: timed out waiting until {what}"));
                return None;
            }
        }
        Some(())
    }

    fn wait_until_safe(&mut self) -> Option<()> {
        self.pass(200)?;
        self.wait_until("the cluster is safe", Simulation::is_safe)
    }

    /// Kills each node in turn and restarts it with an empty disk.
    fn replace_each_disk(&mut self) -> Option<()> {
        for at in 0..3 {
            self.wait_until_safe()?;
            self.check_archive();
            let away = 200 + self.rng.below(4_000);
            self.crash(at, away, true);
            self.pass(away)?;
        }
        self.converge(COPIES_WITHIN)
    }

    /// Drains all nodes, up to `skew` apart. When all have exited, starts `starting` nodes.
    fn stop_and_start(&mut self, skew: Ms, starting: usize) -> Option<()> {
        // Stop requiring two copies: the last running node commits without a replica.
        self.full = false;
        for (at, _) in self.alive() {
            self.drain(at, Ms::MAX);
            let wait = self.rng.below(skew + 1);
            self.pass(wait)?;
        }
        self.wait_until("all nodes have exited", |sim| sim.alive().is_empty())?;
        self.plan.ends_with = starting;
        // Start the newly added nodes first, because nodes with empty disks start faster in practice.
        for at in (0..starting).rev() {
            self.start(at);
            let wait = self.rng.below(400) + if at == self.plan.begins_with { 1_000 } else { 0 };
            self.pass(wait)?;
        }
        Some(())
    }

    pub(super) fn replace_disks(&mut self) -> Option<()> {
        self.fill()?;
        self.replace_each_disk()
    }

    /// Stops and restarts the whole cluster, then replaces every disk. No client uses any room in between.
    pub(super) fn replace_disks_after_full_stop(&mut self) -> Option<()> {
        self.fill()?;
        self.publishing = false;
        self.converge(CONVERGES_WITHIN)?;
        self.stop_and_start(0, 3)?;
        self.replace_each_disk()
    }

    /// Stops all nodes under load, at once or one after the other, and then starts three to five.
    pub(super) fn full_stop(&mut self) -> Option<()> {
        self.run_random_time()?;
        let skew = self.pick(&[0, 400, 3_000, 9_000]);
        let starting = 3 + self.index_below(3);
        self.stop_and_start(skew, starting)?;
        self.pass(10_000)
    }

    /// Restarts the last of five nodes. Then stops all nodes, so that the others move slots to that node while it
    /// exits.
    pub(super) fn full_stop_after_restart(&mut self) -> Option<()> {
        self.converge(CONVERGES_WITHIN)?;
        self.drain(4, Ms::MAX);
        self.wait_until("the node has exited", |sim| !sim.nodes[4].is_up())?;
        self.start(4);
        self.converge(CONVERGES_WITHIN)?;
        self.full = false;
        (0..4).for_each(|at| self.drain(at, Ms::MAX));
        (0..4).for_each(|at| self.update_view(at));
        let wait = self.rng.below(2) * self.rng.below(400);
        self.pass(wait)?;
        // A node stops its shards before it closes its links, so it never reads the last terms that make it a replica.
        self.drain(4, Ms::MAX);
        self.stall(4, 700);
        self.pass(600)?;
        self.stop(4, true, false);
        self.stop_and_start(0, 5)?;
        self.pass(10_000)
    }

    /// Drains two of five nodes at once. They never return.
    pub(super) fn shrink(&mut self) -> Option<()> {
        self.fill()?;
        self.plan.ends_with = 3;
        let since = self.now;
        self.drain(3, Ms::MAX);
        self.drain(4, Ms::MAX);
        self.wait_until("two nodes have exited", |sim| sim.alive().len() == 3)?;
        self.counts.insert("longest drain, ms", self.now - since);
        self.converge(COPIES_WITHIN)
    }

    /// A node returns with its disk after a crash or a graceful shutdown, and must write little more than it missed.
    pub(super) fn catch_up(&mut self) -> Option<()> {
        self.fill()?;
        let at = self.index_below(3);
        if self.rng.below(2) == 0 {
            self.crash(at, Ms::MAX, false);
        } else {
            self.drain(at, Ms::MAX);
        }
        self.wait_until("the node has exited", |sim| !sim.nodes[at].is_up())?;
        let away = self.rng.below(8_000);
        self.pass(away)?;
        let store = &self.nodes[at].store;
        let had: BTreeSet<(u16, u64)> = store.safe_frames().map(|frame| (frame.slot, frame.n)).collect();
        self.start(at);
        self.converge(COPIES_WITHIN)?;
        let written = self.nodes[at].holds.iter().flat_map(|(slot, places)| places.iter().map(|(_, n)| (*slot, *n)));
        let again = written.filter(|place| had.contains(place)).count();
        if again > 0 || had.len() < self.archive.keys.len() / 4 {
            self.checker
                .report(format!("node {at} returned with {} frames and fetched {again} of them again", had.len()));
        }
        Some(())
    }

    /// Adds a node, and wipes an owner's store while a slot is being copied from it.
    pub(super) fn lose_store_while_moving(&mut self) -> Option<()> {
        self.fill()?;
        self.plan.ends_with = 4;
        self.start(3);
        let copying =
            |sim: &Simulation| sim.nodes[3].slots.as_ref().and_then(probe::copying).filter(|copying| copying.contacted);
        self.wait_until("a slot moves", |sim| copying(sim).is_some())?;
        self.lose_store(copying(self)?.owner)?;
        self.converge(COPIES_WITHIN)
    }

    /// Drains one of four nodes while the store of another has failed.
    pub(super) fn drain_beside_failed_store(&mut self) -> Option<()> {
        self.fill()?;
        self.set_storage(0, false);
        self.pass(3_000)?;
        self.drain(1, Ms::MAX);
        self.wait_until("the node has exited", |sim| !sim.nodes[1].is_up())?;
        self.end_faults();
        self.converge(COPIES_WITHIN)
    }

    fn lose_store(&mut self, at: usize) -> Option<()> {
        self.nodes[at].store.crash(true, self.now);
        self.nodes[at].slots.as_mut()?.handle_store_loss();
        self.perform(at);
        Some(())
    }

    /// Makes one store refuse writes for two minutes, or lose its content while its node runs.
    pub(super) fn break_store(&mut self) -> Option<()> {
        self.fill()?;
        let at = self.index_below(3);
        if self.rng.below(2) == 0 {
            self.nodes[at].store.slow_down(self.now + 120_000);
            self.set_storage(at, false);
            self.pass(120_000)?;
            let census = self.nodes[at].slots.as_ref()?.census();
            if census.owned + census.replica_in_sync + census.replica_syncing > 0 {
                self.checker
                    .report(format!("node {at} has had a failed store for two minutes and still has {census:?}"));
            }
            self.set_storage(at, true);
        } else {
            self.lose_store(at)?;
        }
        self.pass(1_000)?;
        self.converge(COPIES_WITHIN)
    }
}

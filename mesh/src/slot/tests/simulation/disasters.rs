//! Faults of several nodes and their disks at once: power cuts, double crashes, old copies, damage and full disks.
//!
//! Invariant: the checker excuses a missing message only if no disk held it right after a fault that destroys data.

use std::collections::BTreeSet;

use super::{
    Event, Fault, Key, Ms, START_MS, Simulation, checker::MessageRecord, convergence::CONVERGES_WITHIN, store::Store,
};

/// A fault from which the cluster recovers before the next.
#[derive(Clone, Copy, Debug)]
pub(super) enum Disaster {
    /// Two nodes crash at once.
    TwoCrashes,
    /// Some nodes, or all, start from earlier copies of their data directories.
    OldCopies,
    /// Some nodes, or all, find damaged records when they start.
    Damage,
    /// The disks of some nodes, or of all, are full for a while. One node may crash meanwhile.
    FullDisks,
}

pub(super) const ALL: &[Disaster] = &[Disaster::TwoCrashes, Disaster::OldCopies, Disaster::Damage, Disaster::FullDisks];

impl Simulation {
    /// Cuts the power of all nodes three times, also while a disk is slow or full, or the last cut is being repaired.
    pub(super) fn cut_power(&mut self) -> Option<()> {
        for _ in 0..3 {
            let (fault, at) = (self.pick(&[Fault::Disk, Fault::SlowDisk, Fault::Slow]), self.any_node());
            self.inject(fault, at);
            self.run_random_time()?;
            (0..self.nodes.len()).for_each(|at| self.crash(at, Ms::MAX, false));
            self.return_late();
            let wait = 3_000 + self.rng.below(15_000);
            self.pass(wait)?;
        }
        Some(())
    }

    /// Goes through three disasters of these kinds, and deletes a history during each.
    pub(super) fn suffer(&mut self, kinds: &[Disaster]) -> Option<()> {
        for _ in 0..3 {
            match self.pick(kinds) {
                Disaster::TwoCrashes => self.some_nodes(2).into_iter().for_each(|at| self.crash(at, Ms::MAX, false)),
                Disaster::OldCopies => self.restore_old_copies()?,
                Disaster::Damage => self.damage_records()?,
                Disaster::FullDisks => self.fill_disks()?,
            }
            self.return_late();
            self.delete_within(12_000)?;
            self.converge(CONVERGES_WITHIN)?;
        }
        Some(())
    }

    /// Copies the directories of a running or a stopped cluster, and later puts some of the copies back.
    fn restore_old_copies(&mut self) -> Option<()> {
        if self.rng.below(2) == 0 {
            self.shut_down()?;
        }
        let copies: Vec<Store> = self.nodes.iter().map(|node| node.store.copy()).collect();
        (0..self.nodes.len()).for_each(|at| self.start(at));
        self.converge(CONVERGES_WITHIN)?;
        self.delete_within(5_000)?;
        self.run_random_time()?;
        self.change_disks("restored disks", |sim, at| sim.nodes[at].store = copies[at].copy())
    }

    fn damage_records(&mut self) -> Option<()> {
        self.change_disks("damaged disks", |sim, at| sim.nodes[at].store.damage(|| sim.rng.below(10) == 0))
    }

    fn fill_disks(&mut self) -> Option<()> {
        let count = 1 + self.any_node();
        for at in self.some_nodes(count) {
            self.inject(Fault::Disk, at);
        }
        self.run_random_time()?;
        if self.rng.below(2) == 0 {
            let at = self.any_node();
            self.crash(at, Ms::MAX, false);
        }
        Some(())
    }

    /// Changes the disks of some nodes, after a crash of those nodes or a shutdown of all.
    fn change_disks(&mut self, what: &'static str, change: impl Fn(&mut Simulation, usize)) -> Option<()> {
        if self.rng.below(2) == 0 {
            self.shut_down()?;
        }
        let count = 1 + self.any_node();
        let nodes = self.some_nodes(count);
        nodes.iter().for_each(|at| self.crash(*at, Ms::MAX, false));
        let before = self.durable_keys();
        for at in nodes {
            self.count(what);
            self.trace.note(self.now, at, what, &[], String::new);
            change(self, at);
        }
        let after = self.durable_keys();
        let is_destroyed = |(key, record): &(&Key, &MessageRecord)| {
            let was_not_due = !record.held.is_empty() && (record.ack.is_none() || self.checker.may_be_deleted(record));
            !after.contains(key) && (before.contains(key) || was_not_due)
        };
        for key in self.checker.messages.iter().filter(is_destroyed).map(|(key, _)| *key).collect::<Vec<_>>() {
            self.checker.messages.get_mut(&key)?.destroyed = true;
        }
        for deletion in &mut self.checker.deletions {
            let frames = self.nodes.iter().flat_map(|node| node.store.safe_frames());
            let mut records = frames.filter(|frame| frame.is_deletion() && frame.room == self.rooms[deletion.room]);
            deletion.destroyed |= records.all(|record| record.time_ms < START_MS + deletion.sent);
        }
        Some(())
    }

    fn durable_keys(&self) -> BTreeSet<Key> {
        let frames = self.nodes.iter().flat_map(|node| node.store.safe_frames());
        frames.filter_map(|frame| Key::decode(&frame.payload)).collect()
    }

    fn shut_down(&mut self) -> Option<()> {
        self.full = false;
        self.alive().into_iter().for_each(|(at, _)| self.drain(at, Ms::MAX));
        self.wait_until("all nodes have exited", |sim| sim.alive().is_empty())
    }

    /// Starts the stopped nodes in any order, together or far apart.
    fn return_late(&mut self) {
        let within = self.pick(&[500, 5_000, 20_000]);
        for at in 0..self.nodes.len() {
            if !self.nodes[at].is_up() {
                let away = 200 + self.rng.below(within);
                self.schedule(away, Event::Start(at));
            }
        }
    }

    /// Deletes one of the first two rooms at a random time. The other rooms keep all their messages.
    fn delete_within(&mut self, time: Ms) -> Option<()> {
        let (wait, room) = (self.rng.below(time), self.pick(&[0, 1]));
        self.pass(wait)?;
        if let Some(at) = self.some_node() {
            self.delete(at, room);
        }
        Some(())
    }

    fn some_nodes(&mut self, count: usize) -> BTreeSet<usize> {
        let mut nodes = BTreeSet::new();
        while nodes.len() < count {
            nodes.insert(self.any_node());
        }
        nodes
    }
}

//! Scenarios for six nodes in zones.

use super::{Ms, Simulation, convergence::CONVERGES_WITHIN, node_id, probe};
use crate::ring::Zones;

impl Simulation {
    pub(super) fn zones(&self) -> Zones {
        let entry = |at: usize| Some((node_id(at), Some(at.checked_rem(self.plan.zones)?.to_string().into())));
        (0..self.nodes.len()).filter_map(entry).collect()
    }

    /// Twice kills both nodes of one of three zones, at once or in quick succession, with or without their disks.
    pub(super) fn lose_zones(&mut self) -> Option<()> {
        for _ in 0..2 {
            self.wait_until_zone_safe()?;
            let (zone, volumes_lost) = (self.any_node() % 3, self.rng.below(2) == 0);
            for at in [zone, zone + 3] {
                let (away, wait) = (4_000 + self.rng.below(8_000), self.rng.below(2) * self.rng.below(3_000));
                self.crash(at, away, volumes_lost);
                self.pass(wait)?;
            }
            self.converge(CONVERGES_WITHIN)?;
        }
        Some(())
    }

    /// Destroys one of two zones. Epochs may end, but every acknowledged message must remain.
    pub(super) fn lose_one_of_two_zones(&mut self) -> Option<()> {
        self.pass(5_000)?;
        (self.any_node() % 2..6).step_by(2).for_each(|at| self.crash(at, Ms::MAX, true));
        self.pass(15_000)
    }

    /// Restarts one node, and checks that no slot has its owner and its replica in one zone meanwhile.
    pub(super) fn restart_in_zone(&mut self) -> Option<()> {
        self.wait_until_zone_safe()?;
        let (before, at) = (self.terms.clone(), self.any_node());
        self.drain(at, 3_000);
        self.converge(CONVERGES_WITHIN)?;
        self.wait_until_zone_safe()?;
        for (_, term) in self.terms.iter().filter(|(name, _)| !before.contains_key(name)) {
            if term.triple.replica?.node.0 % 3 == term.triple.owner.node.0 % 3 {
                self.checker.report(format!("both copies are in one zone in {}", probe::describe_term(term)));
            }
        }
        Some(())
    }

    fn wait_until_zone_safe(&mut self) -> Option<()> {
        self.wait_until("the cluster can lose a zone", |sim| {
            sim.is_safe() && sim.running_slots().all(|it| it.zone_unsafe() == 0)
        })
    }
}

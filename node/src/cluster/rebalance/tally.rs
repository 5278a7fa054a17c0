//! The state of a rebalance across its rounds, on the node that coordinates it.
//!
//! Each node reports only its latest round. The coordinator adds the earlier ones.

use std::collections::BTreeMap;

use crate::api::RebalanceReport;

/// The rounds that this node coordinates, or last coordinated.
#[derive(Debug, Default)]
pub(super) struct Tally {
    running: bool,
    stopped: bool,
    /// Why the rounds ended before the cluster was balanced.
    failure: Option<&'static str>,
    /// The disconnects of each node in its latest finished round.
    latest: BTreeMap<String, u64>,
    /// The disconnects of each node that it no longer reports.
    earlier: BTreeMap<String, u64>,
}

impl Tally {
    pub(super) fn running() -> Tally {
        Tally { running: true, ..Tally::default() }
    }

    pub(super) fn is_running(&self) -> bool {
        self.running
    }

    pub(super) fn stop(&mut self) {
        self.stopped = true;
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped
    }

    pub(super) fn record(&mut self, round: &RebalanceReport) {
        self.latest.extend(round.nodes.iter().map(|node| (node.node.clone(), node.told)));
    }

    /// Records that `node` begins another round, which resets its count.
    pub(super) fn begin(&mut self, node: &str) {
        *self.earlier.entry(node.to_owned()).or_default() += self.latest.remove(node).unwrap_or(0);
    }

    pub(super) fn end(&mut self, failure: Option<&'static str>) {
        (self.running, self.failure) = (false, failure);
    }

    /// Adds the earlier rounds, and the reason for a failure, to a report of the latest round.
    pub(super) fn complete(&self, report: &mut RebalanceReport) {
        report.moving |= self.running;
        for node in &mut report.nodes {
            let earlier = self.earlier.get(&node.node).copied().unwrap_or(0);
            (node.told, node.limit) = (node.told + earlier, node.limit + earlier);
            if let Some(why) = self.failure.filter(|_| node.limit > 0 && !node.moving) {
                why.clone_into(&mut node.why);
            }
        }
    }
}

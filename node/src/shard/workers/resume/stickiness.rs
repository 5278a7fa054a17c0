//! Whether a key of `workers.route_by` stays with the running worker that has it, although it hashes to another.
//!
//! It does, so that adding a worker costs no client anything. Nodes and workers of revision 2 know only the hash, so
//! all keys follow it while any of them runs.

use std::sync::Arc;

use crate::worker::link::Link;

/// One shard's view of that.
#[derive(Default)]
pub(crate) struct Stickiness {
    has_old_workers: bool,
    has_old_nodes: bool,
}

impl Stickiness {
    /// Whether this worker keeps its keys. A standby gives them up to any other worker.
    pub(crate) fn applies_to(&self, link: &Link) -> bool {
        !self.has_old_workers && !self.has_old_nodes && link.takes_clients() && !link.hello().standby
    }

    /// Returns whether an old node has appeared.
    pub(crate) fn note_old_nodes(&mut self, any: bool) -> bool {
        !std::mem::replace(&mut self.has_old_nodes, any) && any
    }

    pub(crate) fn note_workers(&mut self, links: &[Arc<Link>]) {
        self.has_old_workers = links.iter().any(|link| link.is_serving() && !link.hello().knows_handovers());
    }
}

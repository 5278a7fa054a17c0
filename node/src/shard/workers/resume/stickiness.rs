//! Whether a key of `workers.route_by` stays with the running worker that has it, although it hashes to another.
//!
//! It does, so that adding a worker costs no client anything. Nodes and workers of revision 2 know only the hash, so
//! all keys follow it while any of them runs.

use std::{collections::VecDeque, sync::Arc};

use crate::worker::link::{Link, LinkId};

/// The most workers that are remembered as lost.
const LOST_MAX: usize = 256;

/// One shard's view of that.
#[derive(Default)]
pub(crate) struct Stickiness {
    has_old_workers: bool,
    has_old_nodes: bool,
    /// The workers whose link has ended without `STOP`, with that link. They may still have keys through other nodes.
    lost: VecDeque<(String, LinkId)>,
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

    pub(crate) fn note_unlinked(&mut self, link: &Link) {
        if !link.is_stopping() {
            self.lost.truncate(LOST_MAX - 1);
            self.lost.push_front((link.hello().id.clone(), link.id()));
        }
    }

    /// Returns the lost workers that are back. This node has given their keys to others, so those must be placed again.
    pub(crate) fn note_workers(&mut self, links: &[Arc<Link>]) -> Vec<LinkId> {
        self.has_old_workers = links.iter().any(|link| link.is_serving() && !link.hello().knows_handovers());
        let mut returned = Vec::new();
        self.lost.retain(|(id, lost)| {
            let link = links.iter().find(|link| link.hello().id == *id && link.id() != *lost && link.takes_clients());
            returned.extend(link.map(|link| link.id()));
            link.is_none()
        });
        returned
    }
}

//! The announcements of newly opened slots that wait to share a packet with the next frame for their peer.
//!
//! Each slot's first room would otherwise cost a packet and an ACK for every node of the cluster.
//!
//! Invariants: no frame to a peer overtakes its announcements, and the next heartbeat ends their wait.

use std::collections::BTreeMap;

use crate::{NodeId, wire::term::Term};

/// For each peer, the slots with their first terms.
#[derive(Debug, Default)]
pub(crate) struct Announcements(BTreeMap<NodeId, Vec<(u16, Term)>>);

impl Announcements {
    pub(crate) fn hold(&mut self, to: NodeId, slot: u16, term: Term) {
        self.0.entry(to).or_default().push((slot, term));
    }

    pub(super) fn take(&mut self, to: NodeId) -> Vec<(u16, Term)> {
        self.0.remove(&to).unwrap_or_default()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Call this when a link has ended. The next one begins with all terms.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }
}

//! A member's SWIM identity. The ordinal serves as its address, and the higher generation wins a conflict.
//!
//! Equality compares only node, generation and edition, so nodes that learned different addresses for a process still
//! agree on its identity. A process announces every change (a new address, draining, rejoining after being declared
//! down) under its next edition, which supersedes all earlier ones.

use std::{net::SocketAddr, sync::Arc};

use crate::{
    NodeId,
    view::{Member, MemberState},
};

/// One incarnation of a node, as encoded in gossip.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    /// The node's ordinal.
    pub(crate) node: NodeId,
    /// Identifies the incarnation; it increases with every restart.
    pub(crate) generation: u64,
    /// The number of times this incarnation has re-announced itself.
    pub(crate) edition: u16,
    /// The node is draining and owns no slots.
    pub(crate) draining: bool,
    /// The node's mesh address.
    pub(crate) addr: SocketAddr,
    /// The node's human-readable name.
    pub(crate) name: Arc<str>,
}

impl Identity {
    /// This identity with its edition (the count of re-announcements) incremented, so that it supersedes the current
    /// one in gossip.
    pub(crate) fn next_edition(&self) -> Identity {
        Identity { edition: self.edition.saturating_add(1), ..self.clone() }
    }

    /// Converts the identity to a public [`Member`] in the given state.
    pub(crate) fn to_member(&self, state: MemberState) -> Member {
        let left = self.draining && state == MemberState::Down;
        Member {
            node: self.node,
            name: self.name.to_string(),
            generation: self.generation,
            addr: self.addr,
            state,
            left,
        }
    }

    fn rank(&self) -> (u64, u16) {
        (self.generation, self.edition)
    }
}

impl PartialEq for Identity {
    fn eq(&self, other: &Identity) -> bool {
        self.node == other.node && self.rank() == other.rank()
    }
}

impl Eq for Identity {}

impl foca::Identity for Identity {
    type Addr = NodeId;

    fn renew(&self) -> Option<Identity> {
        Some(self.next_edition())
    }

    fn addr(&self) -> NodeId {
        self.node
    }

    fn win_addr_conflict(&self, adversary: &Identity) -> bool {
        self.rank() > adversary.rank()
    }
}

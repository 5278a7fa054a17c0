//! The local view of the cluster: its members and the slot table derived from them.
//!
//! A view is immutable. Its `version` increases by one with every change on this node; versions on different nodes are
//! unrelated. `table` is built from exactly the nodes in `members`.

use std::{net::SocketAddr, sync::Arc};

use crate::{NodeId, Table};

/// How this node sees a member.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum MemberState {
    /// The member replies to probes.
    Alive,
    /// The member missed a probe and has not refuted the suspicion yet. It still owns its slots.
    Suspect,
    /// The member is shutting down gracefully. It owns no slots but still has clients and links.
    Draining,
    /// The member was declared dead or has left.
    Down,
}

/// One process of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// The member's ordinal.
    pub node: NodeId,
    /// The member's human-readable name.
    pub name: String,
    /// Identifies the member's incarnation; it increases with every restart.
    pub generation: u64,
    /// The member's mesh address.
    pub addr: SocketAddr,
    /// The member's state as seen by this node.
    pub state: MemberState,
    /// Whether the member left gracefully, that is, it drained before it went down.
    pub left: bool,
}

/// The cluster at one moment, as this node sees it.
#[derive(Debug)]
pub struct View {
    /// The sequence number of this view in this process, starting at 1.
    pub version: u64,
    /// The members that own slots (alive or suspect, including this node), sorted by ordinal.
    pub members: Vec<Member>,
    /// The known members that own no slots (draining or down), sorted by ordinal. Used for display and to reach
    /// draining peers.
    pub outside: Vec<Member>,
    /// The slot placement for `members`.
    pub table: Arc<Table>,
}

//! The limits that make the state space of the term model finite.

/// The limits of a search: the number of nodes and how often each event may occur.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) nodes: u8,
    /// The number of distinct messages. A publisher that gets no reply may resend each of them any number of times.
    pub(crate) messages: u8,
    /// The number of terms, including the first one and those that are only proposed.
    pub(crate) terms: u8,
    pub(crate) crashes: u8,
    /// The maximum number of times that a node starts a new epoch without a quorum.
    pub(crate) forks: u8,
    pub(crate) changes: Changes,
}

/// The replica set changes that members may propose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Changes {
    /// Only changes that a failure requires: takeover, a new replica or a new witness.
    Failover,
    /// Failover and planned handover.
    All,
}

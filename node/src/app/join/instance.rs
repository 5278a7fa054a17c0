//! Decides when an instance without `cluster.expected_nodes` starts to serve. It performs no I/O.
//!
//! A platform's DNS records can be stale, list only ready instances, or list instances that are not in the cluster yet.
//! Waiting for every listed address would halt a rollout, so an instance waits without a time limit only for a peer
//! that evidently runs: one with another secret, or one that replies over TCP but not UDP.

use crate::state::peers::Census;

/// What an instance does while it has no link to a peer that serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Serve,
    /// Waits for peers that have not replied yet.
    Wait,
    /// Waits without a time limit, because serving would split the rooms.
    Halt,
}

/// Decides whether a starting instance serves or keeps waiting for its peers. `is_overdue` is set once the wait for
/// peers that are silent on UDP has timed out, and `is_blocked` if one of those peers replies over TCP.
pub(super) fn next_step(census: &Census, is_overdue: bool, is_blocked: bool) -> Step {
    match &census.seeds {
        Some(seeds) if !seeds.rejecting.is_empty() => Step::Halt,
        Some(seeds) if seeds.listed <= usize::from(seeds.lists_self) => Step::Serve,
        // If others are silent, they may be the ones that serve, or have another secret.
        Some(seeds) if seeds.unreached.is_empty() && census.present.len() > 1 => Step::Serve,
        // A peer that replies only over TCP is running, but cannot join this node, so serving would split the rooms.
        // With `cluster.expected_nodes` this check is skipped, because a majority of the expected nodes decides.
        Some(_) if is_overdue && is_blocked && census.configured == 0 => Step::Halt,
        Some(_) | None if is_overdue => Step::Serve,
        Some(_) | None => Step::Wait,
    }
}

//! Decides when an instance without `cluster.expected_nodes` starts to serve. It performs no I/O.
//!
//! The records of a platform can be stale, list only ready instances, or list instances that are not in the cluster
//! yet. Waiting for those would halt a rollout, so an instance waits for good only for a peer that evidently runs: one
//! with another secret, or one that replies over TCP alone.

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

/// Decides the next step. `is_overdue` is set once the wait for silent peers has timed out, and `is_blocked` if one of
/// them replies over TCP.
pub(super) fn next_step(census: &Census, is_overdue: bool, is_blocked: bool) -> Step {
    match &census.seeds {
        Some(seeds) if !seeds.rejecting.is_empty() => Step::Halt,
        Some(seeds) if seeds.listed <= usize::from(seeds.lists_self) => Step::Serve,
        // If others are silent, they may be the ones that serve, or have another secret.
        Some(seeds) if seeds.unreached.is_empty() && census.present.len() > 1 => Step::Serve,
        // With `cluster.expected_nodes`, the majority decides.
        Some(_) if is_overdue && is_blocked && census.configured == 0 => Step::Halt,
        Some(_) | None if is_overdue => Step::Serve,
        Some(_) | None => Step::Wait,
    }
}

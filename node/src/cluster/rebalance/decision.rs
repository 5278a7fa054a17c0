//! Decides whether a rebalance begins without a command, from what each node reports. It performs no I/O.
//!
//! Invariants:
//! - Nothing moves unless every node is ready, no rollout is under way, and some node has no backlog.
//! - For an overload, only overloaded nodes shed. The first of them coordinates.
//! - An overload that has begun after clients were moved for another one may have come with those clients. Its node
//!   sheds only its excess over the mean, so that one user cannot drive the others from node to node.
//! - A node to which a move has sent too many clients passes on at most those that it has gained, and only for a time
//!   that such further moves do not extend.

use serde::{Deserialize, Serialize};

use super::plan::Plan;
use crate::state::motive::Motive;

/// After a node has left or restarted, a rollout counts as under way for this long.
pub(super) const STABLE_S: u64 = 60;
/// The time that a balancer gets to notice a ready node.
const NOTICED_S: u64 = 2;
/// For this long after a move, a new overload may be its result.
const FOLLOWS_S: u64 = 600;
/// For this long after a move, a node that it has overloaded passes clients on.
pub(super) const OVERSHOOT_S: u64 = 120;
/// A node is uneven if it is this far from the mean, in percent, and further than chance explains.
const UNEVEN_PERCENT: u64 = 15;

/// What a node reports about itself. Times are in seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Standing {
    pub(super) connections: u64,
    /// Its connections without the handshakes that still wait, which may end up on another node.
    pub(super) sessions: u64,
    /// By how many its sessions exceed their lowest number in the last `OVERSHOOT_S`.
    pub(super) gained: u64,
    /// How long it has been ready, and without a deploy.
    pub(super) ready_s: u64,
    /// The time since it has seen a node leave or restart.
    pub(super) departure_s: Option<u64>,
    /// The most members that it has seen before recent departures. Nodes that join up to that size are replacements.
    pub(super) former_size: usize,
    /// Whether its `cluster.balance` is `even`.
    pub(super) evens: bool,
    /// Whether its processes have no backlog.
    pub(super) is_calm: bool,
    /// Its overload, if its `cluster.balance` moves clients for that.
    pub(super) overload: Option<Motive>,
    /// How long its processes have been behind, and whether their wait grows.
    pub(super) behind_s: u64,
    pub(super) is_growing: bool,
    /// Whether their wait rises, which shows sooner and at a shorter wait.
    pub(super) is_rising: bool,
    /// The time since it has shed for an overload, unless the members have changed since.
    pub(super) relieved_s: Option<u64>,
    /// Whether it has recently given up a rebalance.
    pub(super) is_paused: bool,
}

impl Standing {
    /// The time since it has shed for an overload, while those clients may still overload another node.
    pub(super) fn recent_relief_s(&self) -> Option<u64> {
        self.relieved_s.filter(|ago| *ago < OVERSHOOT_S)
    }
}

/// A rebalance that is to begin.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Move {
    pub(super) motive: Motive,
    pub(super) plan: Plan,
    /// The index of the node that coordinates.
    pub(super) leader: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Move(Move),
    /// The cluster is not in a state to decide, or to move clients.
    Later,
    /// No move is needed, or none would help.
    Stay,
}

/// Decides about the overloaded nodes. `even` is the plan that would even out the connections.
pub(super) fn for_overload(nodes: &[Standing], even: &Plan) -> Decision {
    let is_stable = |it: &Standing| it.ready_s > 0 && !it.is_paused && it.departure_s.is_none_or(|s| s >= STABLE_S);
    if !nodes.iter().all(is_stable) || !nodes.iter().any(|it| it.is_calm && it.ready_s > NOTICED_S) {
        return Decision::Later;
    }
    let follows = |node: &Standing| {
        let mut reliefs = nodes.iter().filter_map(|it| it.relieved_s);
        reliefs.any(|ago| (node.behind_s..node.behind_s + FOLLOWS_S).contains(&ago))
    };
    let plan = |motive, limit: &dyn Fn(&Standing) -> Option<u64>| {
        let limits: Vec<u64> = nodes.iter().map(|it| limit(it).unwrap_or(0)).collect();
        let leader = limits.iter().position(|limit| *limit > 0)?;
        // An overloaded node sheds its whole limit, also below the mean.
        Some(Decision::Move(Move { motive, plan: Plan { mean: even.mean, target: 0, limits }, leader }))
    };
    // Without `even`, a node reports a wait only after it has seen the cluster grow. That may have been the start of a
    // rollout, or the return of a node whose departure only others have seen.
    let is_larger = nodes.iter().all(|it| it.former_size < nodes.len());
    let is_overloaded = |it: &Standing| it.overload.is_some_and(|why| why != Motive::Wait || it.evens || is_larger);
    // If all left, as on a stock server, they would overload the calm nodes while this one takes no handshakes.
    let most =
        |it: &Standing| (it.overload == Some(Motive::Backlog) && !follows(it)).then(|| it.sessions - it.sessions / 3);
    // A third more than the excess, because some return, and the backlog has to shrink meanwhile.
    let excess = |it: &Standing| {
        (is_overloaded(it) && it.sessions > even.target).then(|| ((it.sessions - even.mean) * 4 / 3).min(it.sessions))
    };
    // The connections are even, but their load is not.
    let third = |it: &Standing| {
        (is_overloaded(it) && it.is_growing && !follows(it) && it.relieved_s.is_none_or(|ago| ago >= it.behind_s))
            .then_some(it.sessions / 3)
    };
    plan(Motive::Backlog, &most)
        .or_else(|| plan(Motive::Wait, &excess))
        .or_else(|| plan(Motive::Wait, &third))
        .or_else(|| overshoot(nodes, even).map(Decision::Move))
        .unwrap_or(Decision::Stay)
}

/// Corrects a move whose clients the balancer has spread unevenly. The first node that has shed for it coordinates.
fn overshoot(nodes: &[Standing], even: &Plan) -> Option<Move> {
    let leader = nodes.iter().position(|it| it.recent_relief_s().is_some())?;
    let moved_s = nodes.iter().filter_map(Standing::recent_relief_s).max()?;
    let limit = |it: &Standing| {
        let is_harmed = it.is_rising && it.behind_s < moved_s && (it.evens || it.behind_s > 0);
        if is_harmed && it.sessions > even.target { it.gained.min(it.sessions - even.mean) } else { 0 }
    };
    let plan = Plan { mean: even.mean, target: 0, limits: nodes.iter().map(limit).collect() };
    plan.limits.iter().any(|limit| *limit > 0).then_some(Move { motive: Motive::Overshoot, plan, leader })
}

/// Decides about the connections after a node has joined. The first node coordinates.
pub(super) fn for_new_nodes(nodes: &[Standing], even: &Plan) -> Decision {
    if !nodes.iter().all(|it| it.ready_s >= STABLE_S && it.behind_s == 0 && !it.is_paused) {
        return Decision::Later;
    }
    // A random balancer leaves a node about the square root of the mean away from it.
    let tolerance = (even.mean * UNEVEN_PERCENT / 100).max((9 * even.mean).isqrt());
    let is_uneven = nodes.iter().any(|it| it.connections.abs_diff(even.mean) > tolerance);
    if is_uneven && nodes.iter().all(|it| it.evens) && even.limits.iter().any(|limit| *limit > 0) {
        Decision::Move(Move { motive: Motive::Uneven, plan: even.clone(), leader: 0 })
    } else {
        Decision::Stay
    }
}

#[cfg(test)]
mod tests;

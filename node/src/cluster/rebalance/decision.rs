//! Decides from the nodes' load reports whether an automatic rebalance begins. It performs no I/O.
//!
//! Invariants:
//! - No client is moved unless every node is ready, no rollout is under way, and some node's workers can take more.
//! - In an overload, only the overloaded nodes disconnect clients. The one with the lowest ordinal coordinates.
//! - An overload that begins soon after a rebalance may be caused by the moved clients. That node then disconnects only
//!   its excess over the mean, so that one heavy user cannot drive the other clients from node to node.
//! - If a rebalance has overloaded a node with the moved clients, that node disconnects at most as many as it has
//!   gained. It does so only within `OVERSHOOT_S` of that rebalance, and such a correction does not restart this
//!   period.

use serde::{Deserialize, Serialize};

use super::plan::Plan;
use crate::state::motive::Motive;

/// After a node has left or restarted, a rollout counts as under way for this long.
pub(super) const STABLE_S: u64 = 60;
/// The seconds that a load balancer is given to notice that a node has become ready.
const NOTICED_S: u64 = 2;
/// An overload that begins within this many seconds after clients were moved off another node may be caused by those
/// clients.
const FOLLOWS_S: u64 = 600;
/// If a rebalance overloads a node with the moved clients, that node has this many seconds to disconnect some again.
pub(super) const OVERSHOOT_S: u64 = 120;
/// Connections count as uneven if a node's count differs from the mean by more than this percentage, and by more than
/// random balancing explains.
const UNEVEN_PERCENT: u64 = 15;

/// A node's load report, from which automatic rebalances are decided. Times are in seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LoadReport {
    pub(super) connections: u64,
    /// The node's open connections. Handshakes that still wait are left out, because they may end up on another node.
    pub(super) sessions: u64,
    /// How many sessions the node has gained over its lowest count in the last `OVERSHOOT_S` seconds.
    pub(super) gained: u64,
    /// How long the node has been ready with no deploy running.
    pub(super) ready_s: u64,
    /// The time since this node last saw a member leave or restart.
    pub(super) departure_s: Option<u64>,
    /// The largest size of the cluster before members recently left. Nodes that join up to that size are replacements,
    /// and not growth.
    pub(super) former_size: usize,
    /// Whether the node has `cluster.balance = "even"`, which also rebalances for a sustained queueing delay or for
    /// uneven connection counts.
    pub(super) evens: bool,
    /// Whether the node's workers have so little queueing delay that they can take more clients.
    pub(super) is_calm: bool,
    /// The kind of the node's overload. `None` if it has none, or its `cluster.balance` moves no clients for that kind.
    pub(super) overload: Option<Motive>,
    /// How long the queueing delay of the node's workers has been at least a second, and whether that delay keeps
    /// growing.
    pub(super) behind_s: u64,
    pub(super) is_growing: bool,
    /// Whether the workers' queueing delay has increased over the last few seconds. This is true sooner than
    /// `is_growing`, and at shorter delays.
    pub(super) is_rising: bool,
    /// The time since the node last began to disconnect clients because it was overloaded. `None` if the membership has
    /// changed since.
    pub(super) relieved_s: Option<u64>,
    /// Whether the node has recently given up a rebalance, which pauses automatic rebalances on all nodes.
    pub(super) is_paused: bool,
}

impl LoadReport {
    /// The seconds since the node last began to disconnect clients because it was overloaded. `None` from `OVERSHOOT_S`
    /// on, when `overshoot` no longer corrects that rebalance.
    pub(super) fn recent_relief_s(&self) -> Option<u64> {
        self.relieved_s.filter(|ago| *ago < OVERSHOOT_S)
    }
}

/// An automatic rebalance that should begin: its reason, its plan and its coordinator.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Move {
    pub(super) motive: Motive,
    pub(super) plan: Plan,
    /// The index of the coordinating node in the list of load reports.
    pub(super) leader: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Move(Move),
    /// Decide later, because some node is not ready or not stable, or the load allows no rebalance now.
    Later,
    /// No rebalance is needed, or none would help.
    Stay,
}

/// Decides whether overloaded nodes should disconnect clients, and how many. `even` is the plan that would even out the
/// connections.
pub(super) fn for_overload(nodes: &[LoadReport], even: &Plan) -> Decision {
    let is_stable = |it: &LoadReport| it.ready_s > 0 && !it.is_paused && it.departure_s.is_none_or(|s| s >= STABLE_S);
    if !nodes.iter().all(is_stable) || !nodes.iter().any(|it| it.is_calm && it.ready_s > NOTICED_S) {
        return Decision::Later;
    }
    let follows = |node: &LoadReport| {
        let mut reliefs = nodes.iter().filter_map(|it| it.relieved_s);
        reliefs.any(|ago| (node.behind_s..node.behind_s + FOLLOWS_S).contains(&ago))
    };
    let plan = |motive, limit: &dyn Fn(&LoadReport) -> Option<u64>| {
        let limits: Vec<u64> = nodes.iter().map(|it| limit(it).unwrap_or(0)).collect();
        let leader = limits.iter().position(|limit| *limit > 0)?;
        // A node stops disconnecting when its connection count reaches `target`. With 0, an overloaded node disconnects
        // as many clients as its entry in `limits` allows, even if it falls below the mean.
        Some(Decision::Move(Move { motive, plan: Plan { mean: even.mean, target: 0, limits }, leader }))
    };
    // Unless `cluster.balance` is `even`, a sustained queueing delay (`Motive::Wait`) moves clients only after the
    // cluster has grown. All nodes must confirm that growth, because one node alone can mistake a rollout or a
    // returning node for it.
    let is_larger = nodes.iter().all(|it| it.former_size < nodes.len());
    let is_overloaded = |it: &LoadReport| it.overload.is_some_and(|why| why != Motive::Wait || it.evens || is_larger);
    // A node with a growing backlog disconnects two thirds of its clients. If all of them left, they would overload the
    // other nodes while this one is still too busy to accept handshakes.
    let most =
        |it: &LoadReport| (it.overload == Some(Motive::Backlog) && !follows(it)).then(|| it.sessions - it.sessions / 3);
    // Disconnect a third more than the excess over the mean, because some clients reconnect to the same node, and its
    // backlog has to shrink meanwhile.
    let excess = |it: &LoadReport| {
        (is_overloaded(it) && it.sessions > even.target).then(|| ((it.sessions - even.mean) * 4 / 3).min(it.sessions))
    };
    // If a node's delay grows although it has no excess of connections, its clients cause more load than others. It
    // then disconnects a third of them, once.
    let third = |it: &LoadReport| {
        (is_overloaded(it) && it.is_growing && !follows(it) && it.relieved_s.is_none_or(|ago| ago >= it.behind_s))
            .then_some(it.sessions / 3)
    };
    plan(Motive::Backlog, &most)
        .or_else(|| plan(Motive::Wait, &excess))
        .or_else(|| plan(Motive::Wait, &third))
        .or_else(|| overshoot(nodes, even).map(Decision::Move))
        .unwrap_or(Decision::Stay)
}

/// Plans a correction if the load balancer has sent too many clients of a recent rebalance to one node. The coordinator
/// is the first entry of `nodes` that disconnected clients in that rebalance.
fn overshoot(nodes: &[LoadReport], even: &Plan) -> Option<Move> {
    let leader = nodes.iter().position(|it| it.recent_relief_s().is_some())?;
    let moved_s = nodes.iter().filter_map(LoadReport::recent_relief_s).max()?;
    let limit = |it: &LoadReport| {
        let is_harmed = it.is_rising && it.behind_s < moved_s && (it.evens || it.behind_s > 0);
        if is_harmed && it.sessions > even.target { it.gained.min(it.sessions - even.mean) } else { 0 }
    };
    let plan = Plan { mean: even.mean, target: 0, limits: nodes.iter().map(limit).collect() };
    plan.limits.iter().any(|limit| *limit > 0).then_some(Move { motive: Motive::Overshoot, plan, leader })
}

/// Decides whether to even out the connections after a node has joined. The first of `nodes` coordinates.
pub(super) fn for_new_nodes(nodes: &[LoadReport], even: &Plan) -> Decision {
    if !nodes.iter().all(|it| it.ready_s >= STABLE_S && it.behind_s == 0 && !it.is_paused) {
        return Decision::Later;
    }
    // With random balancing, a node's count has a standard deviation of about the square root of the mean. Tolerate
    // three times that.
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

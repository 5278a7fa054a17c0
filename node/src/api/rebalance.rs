//! The request and response types of `/api/rebalance`, and the trait that implements it.
//!
//! Invariants: any node handles the request for the whole cluster, a refused request moves nothing, and `GET` has no
//! side effects.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::BoxFuture;

/// Moves client connections between nodes.
pub(crate) trait Rebalance: Send + Sync {
    /// Starts, previews or stops a rebalance. Must complete in bounded time, even if other nodes do not reply.
    fn rebalance(&self, order: RebalanceRequest) -> BoxFuture<'_, Result<RebalanceReport, String>>;

    /// Reports the progress of the rebalance.
    fn rebalancing(&self) -> BoxFuture<'_, RebalanceReport>;
}

/// The body of `POST /api/rebalance`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "RebalanceOrder")] // Keeps the old schema name, which generated API clients use.
pub(crate) struct RebalanceRequest {
    /// The most connections to move, over all nodes. By default, each node sheds its excess over the mean, and
    /// further rounds follow while clients return to overloaded nodes.
    pub(crate) limit: Option<u64>,
    /// The milliseconds over which to spread the first round; further rounds keep its pace. By default, the drain
    /// window of the node that receives the request.
    pub(crate) over_ms: Option<u32>,
    /// Report the plan without moving anything.
    pub(crate) dry_run: bool,
    /// Stop the current rebalance instead of starting one.
    pub(crate) stop: bool,
}

/// The connections of each node and the progress of a rebalance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct RebalanceReport {
    /// The mean number of connections per node, rounded up.
    pub(crate) mean: u64,
    /// The number of connections above which a node is overloaded: 10% above the mean.
    pub(crate) target: u64,
    /// Whether any node is moving connections now.
    pub(crate) moving: bool,
    /// The nodes that replied, sorted by ordinal.
    pub(crate) nodes: Vec<NodeMoves>,
    /// True if some node did not reply in time.
    pub(crate) partial: bool,
    /// The names of the nodes that did not reply.
    pub(crate) silent: Vec<String>,
}

/// The progress of a rebalance on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct NodeMoves {
    /// The node's name.
    pub(crate) node: String,
    /// The node's connections before any are moved.
    pub(crate) connections: u64,
    /// The most connections that the node may close in the rounds so far, or with `dry_run` in the first.
    pub(crate) limit: u64,
    /// The number of connections that the node has closed so far.
    pub(crate) told: u64,
    /// Whether the node is still moving connections.
    pub(crate) moving: bool,
    /// Why the node stopped or did not start. Empty if there is no reason to report.
    pub(crate) why: String,
}

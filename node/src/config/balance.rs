//! `cluster.balance`: when the cluster begins a rebalance without a command.

use super::value::choice;

choice! {
    /// `cluster.balance`: when the cluster moves connections between nodes automatically.
    pub(crate) Balancing {
        /// Only `starling rebalance` moves connections.
        Never = "never",
        /// Rebalance when a worker's queueing delay grows beyond the clients' ping timeout, at which a stock server
        /// would lose them too. Just after the cluster has grown, also when the delay stays at a second or more.
        Backlog = "backlog",
        /// Like `Backlog`, and also whenever a worker's queueing delay stays at a second or more, or new nodes have
        /// left the connections uneven.
        Even = "even"
    }
}

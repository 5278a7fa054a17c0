//! `cluster.balance`: when the cluster begins a rebalance without a command.

use super::value::choice;

choice! {
    /// `cluster.balance`
    pub(crate) Balancing {
        /// Only `starling rebalance` moves connections.
        Never = "never",
        /// Where the clients of a stock server would leave too: at a backlog that grows beyond their ping timeout.
        /// Just after the cluster has grown, also at a lasting wait of a second.
        Backlog = "backlog",
        /// Also at any lasting wait of a second, and when new nodes have left the connections uneven.
        Even = "even"
    }
}

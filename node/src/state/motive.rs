//! The reasons for which the cluster rebalances connections without an operator's command.

use serde::{Deserialize, Serialize};

/// The reason for an automatic rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Motive {
    /// Connections are uneven, because nodes have joined.
    Uneven,
    /// The workers' queueing delay has been at least a second for several seconds.
    Wait,
    /// The workers' queueing delay exceeds the ping timeout and keeps growing.
    Backlog,
    /// A rebalance for `Wait` or `Backlog` has sent a node more clients than it can serve.
    Overshoot,
}

impl Motive {
    pub(crate) fn is_overload(self) -> bool {
        self != Motive::Uneven
    }

    /// The identifier of this reason in the node's trace of connection events.
    pub(crate) fn code(self) -> &'static str {
        match self {
            Motive::Uneven => "uneven",
            Motive::Wait => "wait",
            Motive::Backlog => "backlog",
            Motive::Overshoot => "overshoot",
        }
    }

    pub(crate) fn description(self) -> &'static str {
        match self {
            Motive::Uneven => "a scale-out or a rollout has left this node with more than its share of the clients",
            Motive::Wait => "packets wait more than a second for this instance's process, while another has no backlog",
            Motive::Backlog => {
                "the backlog of this instance's process has grown beyond `pingTimeout`, while another has none"
            }
            Motive::Overshoot => {
                "too many of the clients that left an overloaded instance have reconnected to this one"
            }
        }
    }
}

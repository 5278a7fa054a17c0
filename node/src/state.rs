//! State that all threads of a node share.

pub(crate) mod admission;
pub(crate) mod anti_entropy;
pub(crate) mod auth;
pub(crate) mod client_limits;
pub(crate) mod forwarding;
pub(crate) mod health;
pub(crate) mod ip_limits;
pub(crate) mod memory;
pub(crate) mod node;
pub(crate) mod refusal;
pub(crate) mod replicated_set;
pub(crate) mod settings;
pub(crate) mod shutdown;
pub(crate) mod threads;
pub(crate) mod tombstones;

pub(crate) use node::NodeState;

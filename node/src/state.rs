//! State that all threads of a node share.

pub(crate) mod admission;
pub(crate) mod auth;
pub(crate) mod client_limits;
pub(crate) mod ip_limits;
pub(crate) mod memory;
pub(crate) mod replicated_set;
pub(crate) mod settings;
pub(crate) mod shutdown;
pub(crate) mod tombstones;

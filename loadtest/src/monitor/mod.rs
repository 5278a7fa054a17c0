//! Observes the environment of a run: the servers under test and this machine.

pub(crate) mod machine;
pub(crate) mod sampler;
pub(crate) mod server;

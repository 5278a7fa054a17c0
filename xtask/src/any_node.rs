//! `cargo xtask any-node`: a long test that the cluster works without sticky sessions.
//!
//! This file builds the server and runs `xtask/e2e/any_node.mjs`. The script runs official clients against three nodes:
//! first behind a balancer that sends consecutive requests of a client to different nodes, then behind nginx and
//! HAProxy.
//!
//! Invariant: it uses release binaries, because a debug build cannot serve hundreds of clients in time.

use crate::install;
use anyhow::Result;
use clap::Args;

/// Options of `cargo xtask any-node`.
#[derive(Args)]
pub(crate) struct Options {
    /// Clients: a third each with default settings, WebSocket only and long-polling only.
    #[arg(long, default_value_t = 300)]
    clients: u32,
    /// Duration of the load behind each balancer, in seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u32,
    /// Milliseconds between two messages of a client.
    #[arg(long, default_value_t = 1_000)]
    every: u32,
}

/// Builds the release binary and runs the script; true when nothing was lost, repeated or refused.
pub(crate) fn command(options: &Options) -> Result<bool> {
    install::balancers()?;
    let options = [("clients", options.clients), ("seconds", options.seconds), ("every", options.every)];
    install::run_release_script("any_node.mjs", &options)
}

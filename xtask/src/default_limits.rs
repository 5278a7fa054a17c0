//! `cargo xtask default-limits`: checks that the default limits admit many unmodified clients behind nginx.
//!
//! This file builds the release binary and runs `xtask/e2e/default_limits.mjs`.

use crate::install;
use anyhow::Result;
use clap::Args;

/// The size of the trial.
#[derive(Args)]
pub(crate) struct Options {
    /// Clients, from ten addresses: a third each with default settings, WebSocket only and long-polling only.
    #[arg(long, default_value_t = 2_000)]
    clients: u32,
    /// Duration of the load in seconds. One of the three nodes drains after a third of that time.
    #[arg(long, default_value_t = 60)]
    seconds: u32,
    /// Milliseconds between two messages of a client.
    #[arg(long, default_value_t = 5_000)]
    every: u32,
}

/// Runs the trial; true when no client was refused and no event was lost, repeated or reordered.
pub(crate) fn command(options: &Options) -> Result<bool> {
    install::balancers()?;
    let options = [("clients", options.clients), ("seconds", options.seconds), ("every", options.every)];
    install::run_release_script("default_limits.mjs", &options)
}

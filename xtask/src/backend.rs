//! `cargo xtask backend`: how much a backend can publish over one node, and what it costs a node when its backend stalls.
//!
//! The script `xtask/e2e/backend.mjs` starts the process and is client and backend at once. This file builds and starts it.
//!
//! Invariant: a release binary, because a debug build's latency says nothing.

use crate::{install, run};
use anyhow::Result;
use clap::Args;

/// What to measure.
#[derive(Args)]
pub(crate) struct Options {
    /// How long each rate of publishes is held.
    #[arg(long, default_value_t = 8)]
    seconds: u32,
    /// Publishes a second that have to be answered in time.
    #[arg(long, default_value_t = 2_000)]
    wanted: u32,
    /// How long the backend says nothing.
    #[arg(long, default_value_t = 30)]
    stall: u32,
    /// Only one part: `publishes` or `stalls`.
    #[arg(long, value_parser = ["publishes", "stalls"])]
    only: Option<String>,
}

/// Builds the release binary and runs the script; true when everything was in time and within its bounds.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let mut script = install::release_script("backend.mjs")?;
    for (name, value) in [("seconds", options.seconds), ("wanted", options.wanted), ("stall", options.stall)] {
        script.arg(format!("--{name}={value}"));
    }
    script.args(options.only.iter().map(|part| format!("--only={part}")));
    Ok(run::tee(&mut script)?.success)
}

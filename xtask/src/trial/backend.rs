//! `cargo xtask trial backend`: measures the publish throughput of one node's HTTP API, and the cost of a stalled
//! backend.
//!
//! This file builds the server and runs `tests/hooks/backend.mjs`, which starts a node and acts as both client and
//! backend.
//!
//! Invariant: it uses a release binary, because the latency of a debug build is not representative.

use crate::{install, run};
use anyhow::Result;
use clap::Args;

#[derive(Args)]
pub(crate) struct Options {
    /// Duration of each publish rate, in seconds.
    #[arg(long, default_value_t = 8)]
    seconds: u32,
    /// Publishes per second that the node must acknowledge in time.
    #[arg(long, default_value_t = 2_000)]
    wanted: u32,
    /// Seconds for which the backend does not reply.
    #[arg(long, default_value_t = 30)]
    stall: u32,
    /// Only one part: `publishes` or `stalls`.
    #[arg(long, value_parser = ["publishes", "stalls"])]
    only: Option<String>,
}

/// Builds the release binary and runs the script; true when everything was in time and within its bounds.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let mut script = install::release_script("tests/hooks/backend.mjs")?;
    for (name, value) in [("seconds", options.seconds), ("wanted", options.wanted), ("stall", options.stall)] {
        script.arg(format!("--{name}={value}"));
    }
    script.args(options.only.iter().map(|part| format!("--only={part}")));
    Ok(run::tee(&mut script)?.success)
}

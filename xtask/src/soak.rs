//! `cargo xtask cluster-soak` and `hot-room`: black-box tests of the cluster's guarantees under load.
//!
//! This file builds the binaries and runs two scripts in `xtask/e2e`. `soak.mjs` loads three nodes with `loadtest`,
//! joins late on a node that does not own the room, and monitors a node that has no role for the room. `hot_room.mjs`
//! floods one room next to quiet ones.
//!
//! Invariant: it uses release binaries, because the latency of a debug build is not representative.

use crate::{install, run};
use anyhow::Result;
use clap::Args;

/// Options of `cargo xtask cluster-soak`.
#[derive(Args)]
pub(crate) struct Options {
    /// Duration of the load in seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u32,
    /// Messages a second, over all publishers.
    #[arg(long, default_value_t = 200)]
    rate: u32,
    /// Members, spread over the three nodes.
    #[arg(long, default_value_t = 300)]
    members: u32,
}

/// Builds the release binaries and runs the soak test. Returns true if every guarantee held.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let options = [("seconds", options.seconds), ("rate", options.rate), ("members", options.members)];
    install::run_release_script("soak.mjs", &options)
}

/// Builds the release binaries and runs the test that floods one room.
pub(crate) fn hot_room() -> Result<bool> {
    println!("{}, commit {}", run::machine()?, run::commit()?);
    install::run_release_script("hot_room.mjs", &[])
}

//! `cargo xtask cluster-soak` and `hot-room`: the cluster's promises under load, seen from outside.
//!
//! The script `xtask/e2e/soak.mjs` starts three real processes, drives them with `loadtest`, joins late with the official
//! client on a node that does not own the room, and watches a node that has no part in it; `hot_room.mjs` floods one room
//! beside quiet ones. This file builds and starts them.
//!
//! Invariant: release binaries, because a debug build's latency says nothing.

use crate::{install, run};
use anyhow::Result;
use clap::Args;

/// What to soak.
#[derive(Args)]
pub(crate) struct Options {
    /// How long the publishers run.
    #[arg(long, default_value_t = 60)]
    seconds: u32,
    /// Messages a second, over all publishers.
    #[arg(long, default_value_t = 200)]
    rate: u32,
    /// Members, spread over the three nodes.
    #[arg(long, default_value_t = 300)]
    members: u32,
}

/// Builds the release binaries and runs the script; true when every promise held.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let mut script = install::release_script("soak.mjs")?;
    for (name, value) in [("seconds", options.seconds), ("rate", options.rate), ("members", options.members)] {
        script.arg(format!("--{name}={value}"));
    }
    Ok(run::tee(&mut script)?.success)
}

/// The same for one room that says all it can.
pub(crate) fn hot_room() -> Result<bool> {
    println!("{}, commit {}", run::machine()?, run::commit()?);
    Ok(run::tee(&mut install::release_script("hot_room.mjs")?)?.success)
}

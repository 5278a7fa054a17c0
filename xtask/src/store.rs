//! `cargo xtask kill-store`, `damage-store` and `store-burst`: what the store promises, shown on real processes.
//!
//! The scripts in `xtask/e2e` kill and damage a node, and the example `burst` of `persistence` drives a store directly. This
//! file builds and starts them. `cargo xtask test` runs short forms of all three.
//!
//! Invariant: release binaries, because a debug build publishes too slowly to have much on its way when it is killed.

use crate::{install, run};
use anyhow::Result;
use clap::Args;

/// How often to kill.
#[derive(Args)]
pub(crate) struct Kill {
    /// Rounds of a burst, a kill and a restart.
    #[arg(long, default_value_t = 20)]
    rounds: u32,

    /// Let each sync of the disk take at least so many milliseconds
    #[arg(long, default_value_t = 0)]
    sync_ms: u32,
}

/// What to damage.
#[derive(Args)]
pub(crate) struct Damage {
    /// Only cases whose name contains this.
    #[arg(long, default_value = "")]
    only: String,
}

/// How much to write.
#[derive(Args)]
pub(crate) struct Burst {
    /// Gigabytes to write in bursts. The store that is reopened holds as much, up to 2.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    gigabytes: u32,

    /// Run only this part.
    #[arg(long, value_parser = ["bursts", "share", "restart"])]
    only: Option<String>,
}

/// Unpaced bursts into a store; true when it never hung and its files stayed within their limit.
pub(crate) fn burst(options: &Burst) -> Result<bool> {
    let mut cargo = run::cargo(&["run", "--release", "--locked", "-p", "persistence", "--example", "burst", "--"]);
    cargo
        .arg("--gigabytes")
        .arg(options.gigabytes.to_string())
        .args(options.only.iter().flat_map(|part| ["--only", part]));
    Ok(run::tee(&mut cargo)?.success)
}

/// Kill -9 in a burst of publishes; true when every round held.
pub(crate) fn kill(options: &Kill) -> Result<bool> {
    let mut script = install::release_script("kill_store.mjs")?;
    script.arg(format!("--rounds={}", options.rounds)).arg(format!("--sync-ms={}", options.sync_ms));
    Ok(run::tee(&mut script)?.success)
}

/// Every damage in the table; true when every case held.
pub(crate) fn damage(options: &Damage) -> Result<bool> {
    let mut script = install::release_script("damage_store.mjs")?;
    script.arg(format!("--only={}", options.only));
    Ok(run::tee(&mut script)?.success)
}

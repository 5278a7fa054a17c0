//! `cargo xtask kill-store`, `damage-store`, `store-burst` and `backup-restore`: trials of the store on real processes.
//!
//! The scripts in `xtask/e2e` kill a node and damage its files, and the `burst` example of `persistence` drives a store
//! directly. This file builds and runs them. `cargo xtask test` runs short forms of all four.
//!
//! Invariant: it uses `dist` binaries, because a debug build is too slow to have many messages in flight when it is
//! killed.

use crate::{install, run};
use anyhow::Result;
use clap::Args;

/// Options of `cargo xtask kill-store`.
#[derive(Args)]
pub(crate) struct Kill {
    /// Rounds of a burst, a kill and a restart.
    #[arg(long, default_value_t = 20)]
    rounds: u32,

    /// Make each disk sync take at least this many milliseconds.
    #[arg(long, default_value_t = 0)]
    sync_ms: u32,
}

/// Options of `cargo xtask damage-store`.
#[derive(Args)]
pub(crate) struct Damage {
    /// Only cases whose name contains this.
    #[arg(long, default_value = "")]
    only: String,
}

/// Options of `cargo xtask store-burst`.
#[derive(Args)]
pub(crate) struct Burst {
    /// Gigabytes to write in bursts. The store that is reopened holds as much, up to 2.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    gigabytes: u32,

    /// Run only this part.
    #[arg(long, value_parser = ["bursts", "share", "restart"])]
    only: Option<String>,
}

/// Options of `cargo xtask backup-restore`.
#[derive(Args)]
pub(crate) struct Backup {
    /// The size of the history. The trial needs five times as much disk space.
    #[arg(long, default_value_t = 2_000)]
    megabytes: u32,

    /// The size of a message.
    #[arg(long, default_value_t = 20_000)]
    bytes: u32,

    /// The number of rooms.
    #[arg(long, default_value_t = 500)]
    rooms: u32,
}

/// Moves history from three nodes to five under load. Returns true if every message arrived intact.
pub(crate) fn backup(&Backup { megabytes, bytes, rooms }: &Backup) -> Result<bool> {
    install::run_release_script("backup_restore.mjs", &[("megabytes", megabytes), ("bytes", bytes), ("rooms", rooms)])
}

/// Writes bursts into a store as fast as possible. Returns true if the store never hung and its files stayed within
/// their size limit.
pub(crate) fn burst(options: &Burst) -> Result<bool> {
    let mut cargo = run::cargo(&["run", "--profile=dist", "--locked", "-p", "persistence", "--example", "burst", "--"]);
    cargo
        .arg("--gigabytes")
        .arg(options.gigabytes.to_string())
        .args(options.only.iter().flat_map(|part| ["--only", part]));
    Ok(run::tee(&mut cargo)?.success)
}

/// Kills a node during bursts of publishes. Returns true if every round passed.
pub(crate) fn kill(options: &Kill) -> Result<bool> {
    install::run_release_script("kill_store.mjs", &[("rounds", options.rounds), ("sync-ms", options.sync_ms)])
}

/// Runs every damage case. Returns true if all passed.
pub(crate) fn damage(options: &Damage) -> Result<bool> {
    let mut script = install::release_script("damage_store.mjs")?;
    script.arg(format!("--only={}", options.only));
    Ok(run::tee(&mut script)?.success)
}

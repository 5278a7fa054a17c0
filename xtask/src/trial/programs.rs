//! `cargo xtask trial programs`: runs `tests/workers/programs/trial.mjs`, which compares generated programs on stock
//! servers with Redis, with Redis kept, and on the mesh.
//!
//! Invariant: a binary that `STARLING_BIN` names is used as it is, and none is built.

use super::scripts;
use crate::{binaries, install, run};
use anyhow::Result;
use clap::Args;
use serde::Serialize;

/// Options of `cargo xtask trial programs`.
#[derive(Args, Serialize)]
pub(crate) struct Options {
    /// The language of the application [default: both].
    #[arg(long, value_parser = ["node", "python"])]
    language: Option<String>,
    /// Programs in each language. One in twenty also replaces an instance.
    #[arg(long, default_value_t = 1_000)]
    programs: u32,
    /// Further programs whose calls depend on each other while an instance stalls [default: half of --programs].
    #[arg(long)]
    chains: Option<u32>,
    /// Further programs that remove sockets from rooms during a network partition or a long pause of an instance. Fifty
    /// programs share each fault [default: half of --programs].
    #[arg(long)]
    cuts: Option<u32>,
    /// Further programs in which clients join late under --replay and --retain, mostly during a fault. Fifty programs
    /// share each fault [default: half of --programs].
    #[arg(long)]
    pasts: Option<u32>,
    /// Further programs whose games live in memory, on a cluster with --route-by and on one stock process [default: a
    /// fifth of --programs].
    #[arg(long)]
    games: Option<u32>,
    /// The modes to compare, of keep, mesh, routed and tcp [default: keep,mesh,routed].
    #[arg(long)]
    modes: Option<String>,
    /// Generates the programs of an earlier run [default: a random seed].
    #[arg(long)]
    seed: Option<u32>,
}

/// Returns whether every program had the same outcome as on stock servers.
pub(crate) fn command(options: &Options) -> Result<bool> {
    install::npm()?;
    install::worker_js()?;
    install::machines()?;
    install::redis()?;
    let mut node = run::command("node");
    node.arg(install::tests().join("workers/programs/trial.mjs")).env("WORKER_PYTHON", install::worker_python()?);
    if std::env::var_os("STARLING_BIN").is_none() {
        binaries::with_binaries(&mut node)?;
    }
    scripts::run_prepared(&mut node, options)
}

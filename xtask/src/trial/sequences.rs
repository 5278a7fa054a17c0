//! `cargo xtask trial sequences`: runs `tests/workers/sequences/trial.mjs`, which sends generated orders of requests
//! and packets to a stock server and to the same application under `starling start`.
//!
//! Invariant: a binary that `STARLING_BIN` names is used as it is, and none is built.

use super::scripts;
use crate::{binaries, install, run};
use anyhow::Result;
use clap::Args;
use serde::Serialize;

/// Options of `cargo xtask trial sequences`.
#[derive(Args, Serialize)]
pub(crate) struct Options {
    /// The language of the application [default: both].
    #[arg(long, value_parser = ["node", "python"])]
    language: Option<String>,
    /// Sequences in each language.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u32).range(1..))]
    sequences: u32,
    /// Generates the sequences of an earlier run [default: a random seed].
    #[arg(long)]
    seed: Option<u32>,
}

/// Returns whether the node did all that the stock server did.
pub(crate) fn command(options: &Options) -> Result<bool> {
    install::npm()?;
    install::worker_js()?;
    let mut node = run::command("node");
    node.arg(install::tests().join("workers/sequences/trial.mjs")).env("WORKER_PYTHON", install::worker_python()?);
    if std::env::var_os("STARLING_BIN").is_none() {
        binaries::with_binaries(&mut node)?;
    }
    scripts::run_prepared(&mut node, options)
}

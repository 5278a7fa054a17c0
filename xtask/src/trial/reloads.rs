//! `cargo xtask trial reloads`: deploys an unmodified chat with `starling reload`, under load, in Chromium and behind
//! Caddy.
//!
//! The trial is `tests/workers/deploys/trial.mjs`. `launch_time.mjs` beside it measures what `starling start` adds to the
//! application's start.

use crate::{install, run};
use anyhow::Result;
use clap::Args;
use std::path::PathBuf;

/// Options of `cargo xtask trial reloads`.
#[derive(Args)]
pub(crate) struct Options {
    /// Reloads under load.
    #[arg(long, default_value_t = 20)]
    reloads: u32,
    /// Socket.IO clients, of all transports.
    #[arg(long, default_value_t = 1_000)]
    clients: u32,
    /// Page requests a second.
    #[arg(long, default_value_t = 200)]
    requests: u32,
    /// Use this `starling` instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// Returns whether no event was lost, no request failed, no process was left and the start was fast enough.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let Options { reloads, clients, requests, binary } = options;
    install::npm()?;
    install::programs(&[("caddy", "caddy")])?;
    let binary = match binary {
        Some(binary) => std::path::absolute(binary)?,
        None => run::build_dist()?.join("starling"),
    };
    install::worker_js()?;
    let script = |file: PathBuf| {
        let mut node = run::command("node");
        node.arg("--test-reporter=spec").arg(file).env("STARLING_BIN", &binary);
        node
    };
    let starts_fast = run::tee(&mut script(install::tests().join("workers/deploys/launch_time.mjs")))?.success;
    let mut trial = script(install::tests().join("workers/deploys/trial.mjs"));
    trial.args([format!("--reloads={reloads}"), format!("--clients={clients}"), format!("--requests={requests}")]);
    Ok(run::tee(trial.env("CHROMIUM", install::chromium()?))?.success && starts_fast)
}

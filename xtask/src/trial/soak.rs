//! `cargo xtask trial soak`: prepares the programs for the trial in `tests/soak`, and runs it.

use super::scripts;
use crate::{install, run};
use anyhow::Result;
use clap::Args;
use serde::Serialize;

/// Options of `cargo xtask trial soak`.
#[derive(Args, Serialize)]
pub(crate) struct Options {
    /// The duration. Growth is judged only from 30 minutes on.
    #[arg(long, default_value_t = 60)]
    minutes: u32,
    /// Seconds from one operation to the next. A slow operation delays the next one.
    #[arg(long, default_value_t = 60)]
    interval: u32,
    /// Fixes the order of the operations, and their targets.
    #[arg(long, default_value_t = 1)]
    seed: u32,
    /// Clients that stay throughout. Besides them, one visitor arrives each second.
    #[arg(long, default_value_t = 40)]
    clients: u32,
    /// Five instances of `starling start`, five nodes with three separate workers, or three instances of 256 MiB each,
    /// which needs root.
    #[arg(long, default_value = "start", value_parser = ["start", "separate", "small"])]
    setup: String,
    /// The workers' language.
    #[arg(long, default_value = "js", value_parser = ["js", "python"])]
    language: String,
    /// Which of the options `recover` and `resume` the workers have.
    #[arg(long, default_value = "both", value_parser = ["default", "recover", "resume", "both"])]
    level: String,
    /// How long an event may be on its way, in milliseconds. Raise it on a busy machine.
    #[arg(long, default_value_t = 1_000)]
    in_flight: u32,
}

/// Runs the trial. Returns true if nothing was lost, no node was stuck, and nothing grew.
pub(crate) fn command(options: &Options) -> Result<bool> {
    install::openssl()?;
    let mut script = install::release_script("tests/soak/main.mjs")?;
    if options.language == "python" {
        script.env("PYTHON", install::worker_python()?);
    } else {
        install::worker_js()?;
    }
    scripts::run_prepared(script.arg("--dir").arg(run::target().join("soak")), options)
}

//! Runs a range of seeds of a simulator, which is an ignored test that reads the range from its environment.

use crate::run;
use anyhow::{Result, ensure};
use clap::Args;

/// The seeds to run.
#[derive(Args)]
pub(crate) struct Seeds {
    /// Only the run with this name, as printed for a failing seed [default: all].
    #[arg(long, default_value = "")]
    run: String,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Number of seeds per run.
    #[arg(long, default_value_t = 20)]
    seeds: u64,
    /// Build with optimisation, which pays off for many seeds.
    #[arg(long)]
    release: bool,
    /// Lines of the trace that a failing seed prints.
    #[arg(long, default_value_t = 400)]
    lines: u64,
}

impl Seeds {
    pub(super) fn count(&self) -> u64 {
        self.seeds
    }
}

/// Returns true if every invariant held.
pub(super) fn explore(package: &str, test: &str, options: &Seeds) -> Result<bool> {
    let mut cargo = run::cargo(&["test", "--locked", "-p", package, "--lib", test]);
    cargo.args(options.release.then_some("--release")).args(["--", "--ignored", "--nocapture", "--exact"]);
    cargo.env("SIM_RUN", &options.run);
    for (name, value) in [("SIM_FIRST", options.first), ("SIM_SEEDS", options.seeds), ("SIM_LINES", options.lines)] {
        cargo.env(name, value.to_string());
    }
    let finished = run::tee(&mut cargo)?;
    ensure!(!finished.output.contains("running 0 tests"), "`{package}` has no test called {test}");
    Ok(finished.success)
}

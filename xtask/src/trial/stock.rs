//! `cargo xtask trial stock`: runs every scenario of `tests/workers/stock`, of which `cargo xtask test` runs a share.
//!
//! Invariant: a binary that `STARLING_BIN` names is used as it is, and none is built.

use crate::{binaries, install, run};
use anyhow::{Result, ensure};
use clap::Args;

/// Options of `cargo xtask trial stock`.
#[derive(Args)]
pub(crate) struct Options {
    /// Only the scenarios whose name matches this regular expression.
    #[arg(long, default_value = ".")]
    only: String,
}

/// Returns whether `starling start` differed from a stock server in exactly the documented ways.
pub(crate) fn command(Options { only }: &Options) -> Result<bool> {
    install::npm()?;
    install::worker_js()?;
    install::agents()?;
    install::redis()?;
    install::balancers()?;
    install::machines()?;
    let mut node = run::command("node");
    node.args(["--test", "--test-concurrency=1", "--test-reporter=spec"]);
    node.args(["stock.test.mjs", "deployments.test.mjs"].map(|file| install::tests().join("workers/stock").join(file)));
    node.env("SCENARIOS", only).env("WORKER_PYTHON", install::worker_python()?);
    if std::env::var_os("STARLING_BIN").is_none() {
        binaries::with_binaries(&mut node)?;
    }
    let outcome = run::tee(&mut node)?;
    ensure!(!outcome.success || outcome.output.contains("under starling start"), "no scenario matches `{only}`");
    Ok(outcome.success)
}

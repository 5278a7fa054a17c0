//! `cargo xtask trial stock`: runs every scenario of `tests/workers/stock/stock.test.mjs`, of which `cargo xtask test`
//! runs a few.
//!
//! Invariant: a binary that `STARLING_BIN` names is used as it is, and none is built.

use crate::{binaries, install, run};
use anyhow::Result;
use clap::Args;

/// Options of `cargo xtask trial stock`.
#[derive(Args)]
pub(crate) struct Options {
    /// Only the scenarios whose name matches this regular expression.
    #[arg(long, default_value = ".")]
    only: String,
}

/// Returns whether `starling run` differed from a stock server in exactly the documented ways.
pub(crate) fn command(Options { only }: &Options) -> Result<bool> {
    install::npm()?;
    install::worker_js()?;
    install::redis()?;
    let mut node = run::command("node");
    node.arg("--test-reporter=spec").arg(install::tests().join("workers/stock/stock.test.mjs"));
    node.env("SCENARIOS", only).env("WORKER_PYTHON", install::worker_python()?);
    if std::env::var_os("STARLING_BIN").is_none() {
        binaries::with_binaries(&mut node)?;
    }
    Ok(run::tee(&mut node)?.success)
}

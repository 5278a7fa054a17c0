//! `cargo xtask trial instances`: runs `tests/instances/trial.mjs`, which scales and replaces the instances of a
//! cluster of `starling start` under load.
//!
//! Invariant: a binary that `STARLING_BIN` names is used as it is, and none is built.

use crate::{binaries, install, run};
use anyhow::Result;
use clap::Args;

/// Options of `cargo xtask trial instances`.
#[derive(Args)]
pub(crate) struct Options {
    /// Any of scale, blue-green, six-at-once, rotation and replacements [default: all].
    #[arg(value_name = "SCENARIO")]
    scenarios: Vec<String>,
    /// The language of the application [default: both].
    #[arg(long, value_parser = ["node", "python"])]
    language: Option<String>,
    /// Socket.IO clients, of all transports.
    #[arg(long, default_value_t = 30)]
    clients: u32,
    /// How many instances the scenario `replacements` replaces.
    #[arg(long, default_value_t = 50)]
    replacements: u32,
    /// Maximum time from an application's start until its instance is a ready member, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 3_000)]
    join_max: u32,
}

/// Returns whether no event was lost, no page failed, every instance joined in time and `status` ended healthy.
pub(crate) fn command(Options { scenarios, language, clients, replacements, join_max }: &Options) -> Result<bool> {
    install::npm()?;
    install::worker_js()?;
    install::machines()?;
    install::balancers()?;
    let mut node = run::command("node");
    node.arg(install::tests().join("instances/trial.mjs")).env("WORKER_PYTHON", install::worker_python()?);
    node.args([
        format!("--clients={clients}"),
        format!("--replacements={replacements}"),
        format!("--join-max={join_max}"),
    ]);
    node.args(language.iter().map(|language| format!("--language={language}"))).args(scenarios);
    if std::env::var_os("STARLING_BIN").is_none() {
        binaries::with_binaries(&mut node)?;
    }
    Ok(run::tee(&mut node)?.success)
}

//! `cargo xtask trial apps`: installs the applications of `tests/apps`, and runs their trials.
//!
//! Invariants: only what the selected applications need is installed; a binary that `STARLING_BIN` names is used as it
//! is, and none is built.

use crate::counts::{self, Count};
use crate::{binaries, install, run};
use anyhow::{Context, Result, bail};
use clap::Args;
use std::path::PathBuf;
use std::process::Command;

/// Options of `cargo xtask trial apps`.
#[derive(Args)]
pub(crate) struct Options {
    /// Passed to the script, which lists them for `--help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Runs the trials. Returns true if all passed.
pub(crate) fn command(Options { arguments }: &Options) -> Result<bool> {
    let is_help = arguments.iter().any(|argument| argument == "--help");
    let mut trials = if is_help { script(arguments) } else { prepared(arguments)? };
    Ok(trials.status()?.success())
}

/// Runs the short form of `cargo xtask test`. Each fault of each trial counts as one test.
pub(crate) fn short() -> Result<Count> {
    let finished = run::tee(&mut prepared(&["--short".to_owned()])?)?;
    counts::xtask(&finished.output).context("the trials did not finish")
}

/// Installs and builds what these arguments need, and returns the command that runs the trials.
fn prepared(arguments: &[String]) -> Result<Command> {
    let mut trials = script(arguments);
    for need in run::output(script(arguments).arg("--needs"))?.lines() {
        match need.split_once(' ') {
            Some(("npm", name)) => install::npm_of(&folder().join(name))?,
            Some(("python", name)) => {
                let python =
                    install::environment(&format!("apps-{name}"), &folder().join(name).join("requirements.txt"))?;
                trials.env(format!("{}_PYTHON", name.to_uppercase()), python);
            }
            None if need == "chromium" => {
                install::npm()?;
                trials.env("CHROMIUM", install::chromium()?);
            }
            _ => bail!("an application needs `{need}`, which xtask cannot install"),
        }
    }
    install::worker_js()?;
    if std::env::var_os("STARLING_BIN").is_none() {
        binaries::with_binaries(&mut trials)?;
    }
    Ok(trials)
}

fn script(arguments: &[String]) -> Command {
    let mut node = run::command("node");
    node.arg(folder().join("main.mjs")).arg("--dir").arg(run::target().join("apps")).args(arguments);
    node
}

fn folder() -> PathBuf {
    run::root().join("tests/apps")
}

//! `cargo xtask chaos workers`: prepares the programs for the trial in `tests/chaos/workers`, and runs it.
//! With `--machines` it runs the one in `tests/chaos/machines`.
//!
//! Invariant: a program that an option or an environment variable names is used as it is, and not built.

use super::{Options, count_rounds, has};
use crate::{binaries, counts::Count, install, released, run};
use anyhow::Result;
use std::process::Command;

/// Runs the trial with these arguments. Returns true if every guarantee held.
pub(super) fn command(options: &Options, arguments: &[String]) -> Result<bool> {
    let has = |word: &str| has(arguments, word);
    let mut trial = script(if has("--machines") { "machines" } else { "workers" });
    if let Some(dir) = &options.dir {
        trial.arg("--dir").arg(dir);
    }
    trial.args(arguments);
    if has("--help") || has("--check") {
        return Ok(trial.status()?.success());
    }
    match &options.binary {
        Some(binary) => trial.env("STARLING_BIN", binary.canonicalize()?),
        None if options.debug => binaries::with_binaries(&mut trial)?,
        None => trial.env("STARLING_BIN", run::build_dist()?.join("starling")),
    };
    if has("--machines") {
        install::npm()?;
        install::machines()?;
        install::delay_line()?;
        install::redis()?;
    }
    if (has("python") || has("--machines")) && is_unset("PYTHON") {
        trial.env("PYTHON", install::worker_python()?);
    }
    if !has("python") && is_unset("WORKER_PACKAGES") {
        install::worker_js()?;
    }
    if has("--upgrade") && is_unset("RELEASED_BIN") {
        trial.env("RELEASED_BIN", released::server()?);
    }
    if has("--upgrade") && is_unset("RELEASED_WORKERS") {
        let workers = released::tree()?.join("worker");
        install::npm_build(workers.join("js"))?;
        trial.env("RELEASED_WORKERS", workers);
    }
    Ok(trial.status()?.success())
}

fn is_unset(variable: &str) -> bool {
    std::env::var_os(variable).is_none()
}

/// Runs `--short` with these arguments in both languages. Each step of a trial counts as one test.
pub(crate) fn short(arguments: &[&str]) -> Result<Count> {
    install::npm()?;
    install::worker_js()?;
    let mut sum = Count::default();
    for language in ["js", "python"] {
        let mut trial = script("workers");
        trial.args(["--short", "--language", language]).args(arguments).env("PYTHON", install::worker_python()?);
        sum += count_rounds(binaries::with_binaries(&mut trial)?, "workers")?;
    }
    Ok(sum)
}

fn script(trial: &str) -> Command {
    let mut node = run::command("node");
    node.arg(install::tests().join(format!("chaos/{trial}/main.mjs"))).arg("--dir").arg(run::target().join("chaos"));
    node
}

//! `cargo xtask chaos workers`: prepares the programs for the trial in `xtask/e2e/workers`, and runs it.
//!
//! Invariant: a program that an option or an environment variable names is used as it is, and not built.

use super::{Options, count_rounds};
use crate::released::{self, LATEST};
use crate::{binaries, counts::Count, install, run};
use anyhow::Result;
use std::process::Command;

/// Runs the trial with these arguments. Returns true if every guarantee held.
pub(super) fn command(options: &Options, arguments: &[String]) -> Result<bool> {
    let has = |word: &str| arguments.iter().any(|argument| argument.split('=').any(|part| part == word));
    let is_unset = |name: &str| std::env::var_os(name).is_none();
    let mut trial = script();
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
    if has("python") && is_unset("PYTHON") {
        trial.env("PYTHON", install::worker_python()?);
    }
    if !has("python") && is_unset("WORKER_PACKAGES") {
        install::worker_js()?;
    }
    if has("--upgrade") && is_unset("RELEASED_BIN") {
        trial.env("RELEASED_BIN", released::build(LATEST, options.debug)?);
    }
    if has("--upgrade") && is_unset("RELEASED_WORKERS") {
        let tree = released::tree(LATEST);
        released::export(LATEST, &tree)?;
        install::npm_build(tree.join("worker/js"))?;
        trial.env("RELEASED_WORKERS", tree.join("worker"));
    }
    Ok(trial.status()?.success())
}

/// Runs the short trial of `cargo xtask test` in both languages. Each of its steps counts as one test.
pub(crate) fn short() -> Result<Count> {
    install::npm()?;
    install::worker_js()?;
    let mut sum = Count::default();
    for language in ["js", "python"] {
        let mut trial = script();
        trial.args(["--short", "--language", language]).env("PYTHON", install::worker_python()?);
        sum += count_rounds(binaries::with_binaries(&mut trial)?, "workers")?;
    }
    Ok(sum)
}

fn script() -> Command {
    let mut node = run::command("node");
    node.arg(install::e2e().join("workers/main.mjs")).arg("--dir").arg(run::target().join("chaos"));
    node
}

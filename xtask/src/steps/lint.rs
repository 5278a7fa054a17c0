//! The linters and type checkers: steps of `cargo xtask lint`, and of `cargo xtask test --all`.
//!
//! Invariants: every JavaScript and Python file is linted unless `xtask/lint/exempt.txt` lists it; a step passes if
//! there is nothing to lint.

use crate::{counts::Count, install, run, tidy};
use anyhow::{Context, Result, ensure};
use std::process::Command;

pub(super) fn fmt() -> Result<Count> {
    run::check(&mut run::cargo(&["fmt", "--all", "--check"])).context("format with `cargo fmt --all`")?;
    Ok(Count::ONE)
}

pub(super) fn clippy() -> Result<Count> {
    let arguments = ["clippy", "--locked", "--workspace", "--all-targets", "--", "-D", "warnings"];
    run::check(&mut run::cargo(&arguments))?;
    Ok(Count::ONE)
}

pub(super) fn tidied() -> Result<Count> {
    ensure!(tidy::command()?, "the findings are above");
    Ok(Count::ONE)
}

/// Runs cargo-deny without the advisory check, because the advisory database is not available everywhere. Instead,
/// `cargo xtask tidy` enforces minimum versions of crates with known flaws.
pub(super) fn deny() -> Result<Count> {
    let mut deny = run::command(install::python()?.with_file_name("cargo-deny"));
    run::check(deny.args(["--locked", "check", "bans", "licenses", "sources"]))?;
    Ok(Count::ONE)
}

/// Lints JavaScript with ESLint's recommended rules. The configuration reads the list of exempt files itself.
/// Also checks the JSDoc types of the console.
pub(super) fn eslint() -> Result<Count> {
    let folder = install::eslint()?;
    let mut eslint = run::command(folder.join("node_modules/.bin/eslint"));
    eslint.arg("--config").arg(folder.join("eslint.config.mjs"));
    run::check(eslint.args(["--max-warnings", "0", "--no-error-on-unmatched-pattern", "."]))?;
    run::check(run::command(folder.join("node_modules/.bin/tsc")).args(["--project", "node/assets/console"]))?;
    Ok(Count::ONE)
}

/// Lints Python with Ruff's default rules, and `worker/python` and its tests also with their own rules and format.
pub(super) fn ruff() -> Result<Count> {
    let list = run::root().join("xtask/lint/exempt.txt");
    let list = std::fs::read_to_string(&list).with_context(|| format!("cannot read {}", list.display()))?;
    let exempt: Vec<&str> = list.lines().filter(|line| line.ends_with(".py")).chain(["target"]).collect();
    let mut ruff = run::command(install::python()?.with_file_name("ruff"));
    run::check(ruff.args(["check", "--isolated", "--no-cache", "--extend-exclude", &exempt.join(","), "."]))?;
    let tests = "../../tests/workers/python";
    run::check(&mut python_module(&["ruff", "check", "--no-cache", ".", tests])?)?;
    run::check(&mut python_module(&["ruff", "format", "--check", "--no-cache", ".", tests])?)?;
    Ok(Count::ONE)
}

/// Type-checks `worker/python`, and each Python example with the packages of the examples.
pub(super) fn mypy() -> Result<Count> {
    run::check(python_module(&["mypy", "--cache-dir"])?.arg(run::target().join("mypy")))?;
    // Each example has a module `app`, so they cannot be checked together.
    for example in run::list(&run::root().join("examples"))? {
        if example.join("requirements.txt").is_file() {
            let mut mypy = python_module(&["mypy", "--config-file"])?;
            mypy.arg(install::tests().join("examples/mypy.ini"))
                .arg("--python-executable")
                .arg(install::examples_python()?);
            mypy.arg("--cache-dir").arg(run::target().join("mypy").join(example.file_name().unwrap_or_default()));
            run::check(mypy.arg(&example))?;
        }
    }
    Ok(Count::ONE)
}

/// A command that runs a module in the environment and the folder of `worker/python`.
fn python_module(arguments: &[&str]) -> Result<Command> {
    let mut python = run::command(install::worker_python()?);
    python.args(["-B", "-m"]).args(arguments).current_dir(run::root().join("worker/python"));
    Ok(python)
}

//! The steps of `cargo xtask test` that run the two worker packages against real nodes.

use super::plan::Part;
use super::{counted, files, run_node};
use crate::binaries::with_binaries;
use crate::counts::{self, Count};
use crate::{chaos, install, run};
use anyhow::Result;
use std::process::Command;

/// Builds `worker/js` and runs its tests. Two files run at a time, because each mostly waits for its own nodes.
pub(super) fn js(parts: &[Part]) -> Result<Count> {
    install::npm()?;
    let mut node = run::command("node");
    node.args(["--test", "--test-concurrency=2", "--test-reporter=spec", "--test-timeout=300000"]);
    node.args(files::of("worker-js", parts)?).current_dir(install::worker_js()?);
    if parts.contains(&Part::Rest) {
        install::redis()?;
        install::balancers()?;
        node.env("CHROMIUM", install::chromium()?).env("WORKER_PYTHON", install::worker_python()?);
    }
    run_node(&mut node)
}

/// Runs the tests of `worker/python`.
pub(super) fn python(parts: &[Part]) -> Result<Count> {
    if parts.contains(&Part::Rest) {
        install::redis()?;
    }
    let mut pytest = python_module(&["pytest", "-q"])?;
    pytest.args(files::of("worker-py", parts)?);
    counted(&run::tee(with_binaries(&mut pytest)?)?, counts::pytest)
}

/// A command that runs a module in the environment and the folder of `worker/python`.
pub(super) fn python_module(arguments: &[&str]) -> Result<Command> {
    let mut python = run::command(install::worker_python()?);
    python.args(["-B", "-m"]).args(arguments).current_dir(run::root().join("worker/python"));
    Ok(python)
}

/// The quick part deploys all workers once. The rest runs the short trials, which also inject faults.
pub(super) fn trials(parts: &[Part]) -> Result<Count> {
    let mut sum = Count::default();
    for part in parts {
        sum += chaos::workers::short(match part {
            Part::Quick => &["--level", "recover", "--kinds", "deploy"],
            Part::Rest => &[],
        })?;
    }
    Ok(sum)
}

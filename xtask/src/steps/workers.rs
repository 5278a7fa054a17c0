//! The `worker-js` and `worker-py` steps of `cargo xtask test`: the two worker packages against real nodes.
//!
//! Invariant: each package is type-checked before its tests run.

use super::counted;
use crate::binaries::with_binaries;
use crate::counts::{self, Count};
use crate::{install, run};
use anyhow::Result;

/// Builds `worker/js`, which type-checks it, and runs its tests. Two files run at a time, because each mostly waits for
/// its own nodes.
pub(super) fn js() -> Result<Count> {
    install::redis()?;
    let folder = install::worker_js()?;
    let mut files = run::list(&folder.join("test"))?;
    files.retain(|path| path.to_string_lossy().ends_with(".test.mjs"));
    let mut node = run::command("node");
    node.args(["--test", "--test-concurrency=2", "--test-reporter=spec", "--test-timeout=300000"]);
    node.args(&files).current_dir(&folder);
    install::npm()?;
    install::balancers()?;
    node.env("CHROMIUM", install::chromium()?).env("WORKER_PYTHON", install::worker_python()?);
    counted(&run::tee(with_binaries(&mut node)?)?, counts::node)
}

/// Runs Ruff with the package's own rules, mypy and pytest on `worker/python`.
pub(super) fn python() -> Result<Count> {
    install::redis()?;
    let interpreter = install::worker_python()?;
    let module = |arguments: &[&str]| {
        let mut python = run::command(&interpreter);
        python.args(["-B", "-m"]).args(arguments).current_dir(run::root().join("worker/python"));
        python
    };
    run::check(&mut module(&["ruff", "check", "--no-cache", "."]))?;
    run::check(&mut module(&["ruff", "format", "--check", "--no-cache", "."]))?;
    run::check(module(&["mypy", "--cache-dir"]).arg(run::target().join("mypy")))?;
    let mut pytest = module(&["pytest", "-q", "-p", "no:cacheprovider"]);
    counted(&run::tee(with_binaries(&mut pytest)?)?, counts::pytest)
}

//! The `examples` step of `cargo xtask test`, which runs the applications in `examples`.
//!
//! Invariant: all examples share the pinned packages of `tests/examples`, and nothing is written to `examples`.

use super::plan::Part;
use super::{files, run_node, with_browser};
use crate::counts::Count;
use crate::{install, run};
use anyhow::Result;
use std::path::PathBuf;

pub(super) fn run() -> Result<Count> {
    install::npm()?;
    install::npm_of(&folder())?;
    install::worker_js()?;
    install::redis()?;
    let mut node = run::command("node");
    node.args(["--test", "--test-reporter=spec"]).args(files::of("examples", Part::BOTH)?);
    run_node(with_browser(node.env("EXAMPLES_PYTHON", python()?))?)
}

/// Creates the virtual environment of the Python examples, and returns its interpreter.
pub(super) fn python() -> Result<PathBuf> {
    install::environment("examples-venv", &folder().join("requirements.txt"))
}

pub(super) fn folder() -> PathBuf {
    run::root().join("tests/examples")
}

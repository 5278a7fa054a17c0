//! `cargo xtask trial journeys`: installs the applications and examples that have a journey, and runs each journey.

use crate::{binaries, install, run};
use anyhow::Result;

/// Returns whether all journeys passed.
pub(super) fn command() -> Result<bool> {
    let tests = install::tests();
    install::npm()?;
    for folder in ["apps", "apps/node-red", "examples"] {
        install::npm_of(&tests.join(folder))?;
    }
    install::redis()?;
    install::worker_js()?;
    let mut node = run::command("node");
    node.args(["--test", "--test-reporter=spec"]).arg(tests.join("loadtest/applications.mjs"));
    node.env("FLASK_PYTHON", install::environment("apps-flask", &tests.join("apps/flask/requirements.txt"))?);
    node.env("EXAMPLES_PYTHON", install::examples_python()?);
    Ok(binaries::with_binaries(&mut node)?.status()?.success())
}

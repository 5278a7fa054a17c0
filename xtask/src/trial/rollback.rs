//! `cargo xtask trial rollback`: runs `tests/cluster/rollback.mjs`, which needs the server of an earlier release.
//!
//! Invariant: a binary that `RELEASED_BIN` names is used as it is, and that release is not built.

use crate::{binaries, install, released, run};
use anyhow::Result;

/// The last release that knows only plain socket ids.
pub(crate) const RELEASE: &str = "2c923f3";

pub(crate) fn command() -> Result<bool> {
    install::npm()?;
    install::worker_js()?;
    let mut node = run::command("node");
    node.arg("--test-reporter=spec").arg(install::tests().join("cluster/rollback.mjs"));
    if std::env::var_os("RELEASED_BIN").is_none() {
        node.env("RELEASED_BIN", released::build(RELEASE)?);
    }
    Ok(run::tee(binaries::with_binaries(&mut node)?)?.success)
}

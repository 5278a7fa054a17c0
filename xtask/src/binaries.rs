//! The development binaries that the tests start.
//!
//! Invariant: they have the same profile and packages as the tests, so that nothing is compiled twice. Fewer packages
//! would change the features of shared dependencies.

use crate::run;
use anyhow::Result;
use std::path::PathBuf;
use std::process::Command;

/// Set for the steps that run after `build` and `packages`. They must not call cargo to check the binaries, because
/// another lane may hold cargo's lock for minutes.
pub(crate) const BUILT: &str = "XTASK_BINARIES_BUILT";

/// Whether an earlier step of this run has built the binaries and the npm packages.
pub(crate) fn are_built() -> bool {
    std::env::var_os(BUILT).is_some()
}

/// Builds the binaries, unless an earlier step has.
pub(crate) fn build() -> Result<()> {
    if are_built() {
        return Ok(());
    }
    // `--bins` would compile xtask once more, with the features of the workspace.
    let targets = ["--bin=starling", "--bin=loadtest", "--bin=chaos", "--examples"];
    run::check(run::cargo(&["build", "--locked", "--workspace"]).args(targets))
}

/// Where `build` leaves the binaries.
pub(crate) fn folder() -> PathBuf {
    run::target().join("debug")
}

/// Builds the binaries and passes their paths to the command, in the environment variables that the end-to-end suites
/// read.
pub(crate) fn with_binaries(command: &mut Command) -> Result<&mut Command> {
    build()?;
    Ok(command.env("STARLING_BIN", folder().join("starling")).env("LOADTEST_BIN", folder().join("loadtest")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tests_reuse_the_build_of_cargo_run() {
        let crates = |selection: &str| {
            let mut tree = run::cargo(&["tree", "--locked", "--prefix=none", "--format={p} {f}", selection]);
            run::output(&mut tree).unwrap().replace(" (*)", "")
        };
        let (server, tests) = (crates("--edges=no-dev"), crates("--workspace"));
        let rebuilt: Vec<_> = server.lines().filter(|line| !tests.lines().any(|it| it == *line)).collect();
        assert!(rebuilt.is_empty(), "add to node/Cargo.toml the features that the workspace gives to {rebuilt:?}");
    }
}

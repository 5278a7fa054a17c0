//! The steps of `cargo xtask test` that compile and run the Rust tests.
//!
//! Invariants: each test runs in exactly one step, because each filter excludes the others; every command selects the
//! whole workspace and a test, so that the dependencies have the same features and are compiled once.

use super::plan::Part;
use crate::counts::{self, Count, counted};
use crate::{binaries, install, run};
use anyhow::Result;
use std::process::Command;

/// The simulators. They use no sockets and no real clock, so they can run at the lowest priority.
const SIMULATORS: &str = "(package(node) & test(/^app::simulation::/)) | package(mesh) & (binary(sim_interest) \
                          | test(/^(slot::tests::(simulation|schedule|pace|paging)|membership::tests)::/))";

/// The tests that are slow by design, or that run alone. `.config/nextest.toml` gives the reasons.
const SLOW: &str = "(binary(process) & test(/^(bad_input|shortage)::/)) | binary(system_calls) \
                    | (binary(network) & test(/^hostile::.*flood/))";

/// The test programs of the quick part. They compile in seconds, whereas unit tests compile their crate once more.
const FORMATS: [&str; 2] = ["golden", "compat"];

/// A cargo command with the programs of `FORMATS` among its targets.
fn with_formats(verb: &str) -> Command {
    let mut cargo = run::cargo(&[verb, "--locked", "--workspace"]);
    cargo.args(FORMATS.map(|name| format!("--test={name}")));
    cargo
}

/// Builds the server, and outside the quick part also the tools and the examples.
pub(super) fn build(parts: &[Part]) -> Result<Count> {
    if parts == [Part::Quick] {
        run::check(with_formats("build").arg("--bin=starling"))?;
    } else {
        binaries::build()?;
    }
    Ok(Count::ONE)
}

pub(super) fn build_tests() -> Result<Count> {
    run::check(&mut run::cargo(&["test", "--locked", "--workspace", "--no-run"]))?;
    Ok(Count::ONE)
}

pub(super) fn formats() -> Result<Count> {
    counted(&run::tee(with_formats("test").args(["--", "--test-threads=1"]))?, counts::libtest)
}

pub(super) fn simulation() -> Result<Count> {
    run_nextest("simulation", SIMULATORS)
}

pub(super) fn slow() -> Result<Count> {
    run_nextest("ci", &format!("not ({SIMULATORS}) & ({SLOW})"))
}

pub(super) fn nextest() -> Result<Count> {
    let formats = FORMATS.map(|name| format!("binary({name})")).join(" | ");
    run_nextest("ci", &format!("not ({SIMULATORS}) & not ({SLOW}) & not ({formats})"))
}

/// Runs the tests that the filter selects, with a profile of `.config/nextest.toml`.
fn run_nextest(profile: &str, filter: &str) -> Result<Count> {
    install::nextest()?;
    let arguments = ["nextest", "run", "--locked", "--workspace", "--profile", profile, "--filterset", filter];
    counted(&run::tee(&mut run::cargo(&arguments))?, counts::nextest)
}

pub(super) fn doctest() -> Result<Count> {
    counted(&run::tee(&mut run::cargo(&["test", "--locked", "--workspace", "--doc"]))?, counts::libtest)
}

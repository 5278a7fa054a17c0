//! The steps of `cargo xtask test` that compile and run the Rust tests.
//!
//! Invariant: `simulation` and the two parts of `nextest` select each test exactly once, because each filter excludes
//! the others.

use super::counted;
use super::plan::Part;
use crate::counts::{self, Count};
use crate::{install, run};
use anyhow::Result;

/// The simulators. They use no sockets and no real clock, so they can run at the lowest priority.
const SIMULATORS: &str = "(package(node) & test(/^app::simulation::/)) | package(mesh) & (binary(sim_interest) \
                          | test(/^(slot::tests::(simulation|schedule|pace|paging)|membership::tests)::/))";

/// The tests that are slow by design, or that run alone. `.config/nextest.toml` gives the reasons.
const SLOW: &str = "(binary(process) & test(/^(bad_input|shortage)::/)) | binary(system_calls) \
                    | (binary(network) & test(/^hostile::.*flood/))";

/// Builds the binaries and the Rust tests, so that no compiler runs beside the tests that depend on real time.
pub(super) fn build() -> Result<Count> {
    run::check(&mut run::cargo(&["build", "--locked", "--workspace", "--bins", "--examples", "--tests"]))?;
    Ok(Count::ONE)
}

pub(super) fn simulation() -> Result<Count> {
    run_nextest("simulation", SIMULATORS)
}

pub(super) fn nextest(parts: &[Part]) -> Result<Count> {
    let filter = match parts {
        [Part::Quick] => format!("not ({SIMULATORS}) & not ({SLOW})"),
        [Part::Rest] => format!("not ({SIMULATORS}) & ({SLOW})"),
        _ => format!("not ({SIMULATORS})"),
    };
    run_nextest("ci", &filter)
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

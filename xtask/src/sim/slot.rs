//! `cargo xtask sim slot`: runs seeded simulations of slot replication in a cluster. With `--bugs`, it injects one bug
//! at a time and checks that each is detected.
//!
//! Invariant: the simulations are tests of `mesh`, so CI and this command apply the same checks.

use crate::inject::{self, TreeCopy};
use crate::run;
use anyhow::{Result, bail, ensure};
use clap::Args;

/// The test that runs the seeds named in its environment.
const EXPLORE: &str = "slot::tests::simulation::runs::explore";

/// Options of `cargo xtask sim slot`.
#[derive(Args)]
pub(crate) struct Runs {
    /// Only the run with this name, as printed for a failing seed [default: all].
    #[arg(long, default_value = "")]
    run: String,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Number of seeds per run.
    #[arg(long, default_value_t = 20)]
    seeds: u64,
    /// Build with optimisation, which pays off for many seeds.
    #[arg(long)]
    release: bool,
    /// Lines of the trace that a failing seed prints.
    #[arg(long, default_value_t = 400)]
    lines: u64,
    /// Inject the bugs of mesh/slot-bugs one at a time into a copy of the tree; each must violate an invariant.
    #[arg(long)]
    bugs: bool,
    /// Only bugs whose name contains this.
    #[arg(long, default_value = "", requires = "bugs")]
    only: String,
}

/// Runs the simulation. Returns true if every invariant held or, with `--bugs`, every bug was found.
pub(crate) fn command(options: &Runs) -> Result<bool> {
    if options.bugs {
        return inject::check_bugs("mesh/slot-bugs", &options.only, |copy, run| explore(copy, run, options.seeds));
    }
    let mut cargo = run::cargo(&["test", "--locked", "-p", "mesh", "--lib", EXPLORE]);
    cargo.args(options.release.then_some("--release")).args(["--", "--ignored", "--nocapture", "--exact"]);
    cargo.env("SIM_RUN", &options.run);
    for (name, value) in [("SIM_FIRST", options.first), ("SIM_SEEDS", options.seeds), ("SIM_LINES", options.lines)] {
        cargo.env(name, value.to_string());
    }
    let finished = run::tee(&mut cargo)?;
    ensure!(!finished.output.contains("running 0 tests"), "`mesh` has no test called {EXPLORE}");
    Ok(finished.success)
}

/// Runs the simulation `which` in the repository copy, or a unit test if `which` is a module path. Returns the first
/// violation, if any.
fn explore(copy: &TreeCopy, which: &str, seeds: u64) -> Result<Option<String>> {
    if which.contains("::") {
        return inject::unit_fails(copy, "mesh", which);
    }
    let mut cargo = copy.cargo(&["test", "--locked", "-p", "mesh", "--lib", EXPLORE]);
    cargo.args(["--", "--ignored", "--exact", "--nocapture"]);
    cargo.env("SIM_RUN", which).env("SIM_FIRST", "1").env("SIM_SEEDS", seeds.to_string()).env("SIM_LINES", "1");
    let output = cargo.output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        return Ok(None);
    }
    let mut lines = text.lines().skip_while(|line| !line.contains(", seed ") || !line.contains(" broken: ["));
    match (lines.next(), lines.next()) {
        (Some(seed), Some(what)) => Ok(Some(format!("{} {}", seed.trim_end_matches('['), what.trim()))),
        (None, _) | (Some(_), None) => bail!("the copy does not build or does not run:\n{text}"),
    }
}

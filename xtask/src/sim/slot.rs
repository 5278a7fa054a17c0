//! `cargo xtask sim slot`: runs seeded simulations of slot replication in a cluster. With `--bugs`, it injects one bug
//! at a time and checks that each is detected.
//!
//! Invariant: the simulations are tests of `mesh`, so CI and this command apply the same checks.

use super::seeds::{self, Seeds};
use crate::inject::{self, Selection, TreeCopy};
use anyhow::{Result, bail};
use clap::Args;

/// The test that runs the seeds named in its environment.
const EXPLORE: &str = "slot::tests::simulation::runs::explore";

/// Options of `cargo xtask sim slot`.
#[derive(Args)]
#[command(mut_group("Selection", |group| group.requires("bugs")))]
pub(crate) struct Runs {
    #[command(flatten)]
    seeds: Seeds,
    /// Inject the bugs of mesh/slot-bugs one at a time into a copy of the tree; each must violate an invariant.
    #[arg(long)]
    bugs: bool,
    #[command(flatten)]
    selection: Selection,
}

/// Runs the simulation. Returns true if every invariant held or, with `--bugs`, every bug was found.
pub(crate) fn command(options: &Runs) -> Result<bool> {
    if options.bugs {
        let find = |copy: &TreeCopy, run: &str| explore(copy, run, options.seeds.count());
        return inject::check_bugs(&[("mesh/slot-bugs", &find)], &options.selection);
    }
    seeds::explore("mesh", EXPLORE, &options.seeds)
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

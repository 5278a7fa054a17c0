//! `cargo xtask release-checks`: runs the checks that a release needs and that CI has no time for.
//!
//! Invariants: each check is an xtask command, so it can be repeated on its own; a failure does not stop the later
//! checks; a check that has passed on the same files does not run again.

pub(crate) mod plan;
mod record;

use crate::lanes::{Stage, run_stage};
use crate::timed::Xtask;
use crate::{binaries, clock, install, released, run};
use anyhow::Result;
use clap::Args;
use plan::{BACKGROUND, Extent, GROUPS, STAGES};
use record::Record;
use std::{panic, thread};

#[derive(Args)]
pub(crate) struct Options {
    /// Run only these groups.
    #[arg(value_name = "GROUP", value_parser = GROUPS)]
    groups: Vec<String>,
    /// Use the full load and inject every bug, instead of a selection.
    #[arg(long)]
    all: bool,
    /// Print the commands of the groups, and stop.
    #[arg(long)]
    list: bool,
}

/// Returns whether every check has passed.
pub(crate) fn command(Options { groups, all, list }: &Options) -> Result<bool> {
    let extent = if *all { Extent::All } else { Extent::Selection };
    let commands = |group: &str| {
        if groups.is_empty() || groups.iter().any(|it| it == group) { extent.commands(group) } else { Vec::new() }
    };
    if *list {
        for group in GROUPS {
            commands(group).iter().for_each(|line| println!("{group:<8} cargo xtask {line}"));
        }
        return Ok(true);
    }
    let has_lanes = groups.len() != 1;
    let (start, checks) = (clock::now(), Checks::new(has_lanes)?);
    let rows_of = |stage: Stage| {
        let lanes = run_stage(stage, |lane, group| -> Vec<(bool, String)> {
            commands(group).iter().map(|line| checks.row_of(line, lane.niceness())).collect()
        });
        lanes.concat()
    };
    let rows = thread::scope(|scope| {
        let background = scope.spawn(|| {
            if has_lanes && !commands("upgrade").is_empty() {
                // Build the latest release early. Ignore a failure: the `upgrade` check retries the build and reports
                // it.
                _ = released::programs();
            }
            rows_of(BACKGROUND)
        });
        let rows = STAGES.map(rows_of).concat();
        [rows, background.join().unwrap_or_else(|cause| panic::resume_unwind(cause))].concat()
    });
    let failed = rows.iter().filter(|(success, _)| !success).count();
    println!("\n--- the elapsed time and the CPU time of each check; some ran at the same time");
    rows.iter().for_each(|(_, row)| println!("{row}"));
    println!("all checks took {:.0} s", start.elapsed().as_secs_f64());
    println!("{} passed, {failed} failed", rows.len() - failed);
    Ok(failed == 0)
}

/// Installs and builds everything that the concurrent checks need. Otherwise they would all do that at the same time,
/// and delay each other's tests.
fn prepare_for_lanes() -> Result<()> {
    install::everything(true)?;
    install::client()?;
    install::worker_js()?;
    binaries::build()?;
    run::build_dist().map(drop)
}

/// Runs each check that has not passed yet as a child process.
struct Checks {
    xtask: Xtask,
    record: Record,
    is_prepared: bool,
}

impl Checks {
    fn new(has_lanes: bool) -> Result<Checks> {
        let folder = run::target().join("release-checks");
        let (xtask, record) = (Xtask::copy_to(&folder)?, Record::open(&run::root(), &folder)?);
        println!("The output of running checks is in {}.", folder.display());
        println!("The checks that pass are recorded in {}. Delete it to repeat them.", record.folder().display());
        if has_lanes {
            prepare_for_lanes()?;
        }
        Ok(Checks { xtask, record, is_prepared: has_lanes })
    }

    /// Runs the check `cargo xtask LINE`, unless it has passed earlier. Returns whether it has passed, and its row in
    /// the table of results.
    fn row_of(&self, line: &str, niceness: u8) -> (bool, String) {
        let row = |result: &str, times: &str| format!("{result:<10} {times}  cargo xtask {line}");
        if let Some(times) = self.record.times_of(line) {
            return (true, row("ok earlier", &times));
        }
        let (success, times) = self.run(line, niceness).unwrap_or_else(|error| (false, format!("{error:#}")));
        let row = row(if success { "ok" } else { "FAILED" }, &times);
        println!("--- {row}");
        (success, row)
    }

    fn run(&self, line: &str, niceness: u8) -> Result<(bool, String)> {
        println!("--- cargo xtask {line} started");
        let words: Vec<&str> = line.split(' ').collect();
        let (success, times, output) = self.xtask.run(&words.join("_"), niceness, |child| {
            child.args(&words).envs(self.is_prepared.then_some((binaries::BUILT, "1")))
        })?;
        println!("\n=== cargo xtask {line}\n{output}");
        let times = times.to_string();
        if success && !self.record.add(line, &times)? {
            println!("This result is not recorded, because the files have changed during the run.");
        }
        Ok((success, times))
    }
}

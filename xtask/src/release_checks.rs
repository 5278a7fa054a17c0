//! `cargo xtask release-checks`: runs the checks that a release needs and that CI has no time for.
//!
//! Invariants: each check is a command of xtask, which repeats it alone; a failure does not stop the later checks; a
//! check that has passed on the same files does not run again.

pub(crate) mod plan;
mod record;

use crate::run;
use crate::timed::Xtask;
use anyhow::Result;
use clap::Args;
use plan::{Extent, GROUPS};
use record::Record;

#[derive(Args)]
pub(crate) struct Options {
    /// Run only these groups.
    #[arg(value_name = "GROUP", value_parser = GROUPS)]
    groups: Vec<String>,
    /// Upgrade from every release and inject every bug, instead of a selection.
    #[arg(long)]
    all: bool,
    /// Print the commands of the groups, and stop.
    #[arg(long)]
    list: bool,
}

/// Returns whether every check has passed.
pub(crate) fn command(Options { groups, all, list }: &Options) -> Result<bool> {
    let extent = if *all { Extent::All } else { Extent::Selection(env!("CARGO_PKG_VERSION_MINOR").parse()?) };
    let selected = GROUPS.into_iter().filter(|name| groups.is_empty() || groups.iter().any(|group| group == name));
    let checks = selected.flat_map(|group| extent.commands(group).into_iter().map(move |line| (group, line)));
    if *list {
        checks.for_each(|(group, line)| println!("{group:<8} cargo xtask {line}"));
        return Ok(true);
    }
    let folder = run::target().join("release-checks");
    let (xtask, record) = (Xtask::copy_to(&folder)?, Record::open(&run::root(), &folder)?);
    println!("The checks that pass are recorded in {}. Delete it to repeat them.", record.folder().display());
    let (mut rows, mut failed) = (Vec::new(), 0);
    for (_, line) in checks {
        let (result, times) = match record.times_of(&line) {
            Some(times) => ("ok earlier", times),
            None => {
                println!("\n=== cargo xtask {line}");
                let (success, times) = xtask.run(0, |child| child.args(line.split(' ')))?;
                let times = times.to_string();
                if success && !record.add(&line, &times)? {
                    println!("This result is not recorded, because the files have changed during the run.");
                }
                failed += usize::from(!success);
                (if success { "ok" } else { "FAILED" }, times)
            }
        };
        rows.push(format!("{result:<10} {times}  cargo xtask {line}"));
    }
    println!("\n{}\n{} passed, {failed} failed", rows.join("\n"), rows.len() - failed);
    Ok(failed == 0)
}

//! `cargo xtask release-checks`: runs the checks that a release needs and that CI has no time for.
//!
//! Invariants: each check is a command of xtask, which repeats it alone; a failure does not stop the later checks; the
//! release workflow runs every group.

use crate::run;
use crate::timed::Xtask;
use anyhow::Result;
use clap::Args;

/// The commands of each group. The release workflow runs the groups on separate machines.
pub(crate) const GROUPS: [(&str, &[&str]); 6] = [
    ("compat", &["compat"]),
    ("long", &["test --long --keep-going"]),
    (
        "stock",
        &["trial stock", "trial programs", "trial sequences", "trial apps --modes start,run,line", "trial leave-redis"],
    ),
    (
        "upgrade",
        &["chaos upgrade", "chaos workers --upgrade", "chaos workers --upgrade --language python", "trial rollback"],
    ),
    ("model", &["model"]),
    ("plant", &["plant"]),
];

#[derive(Args)]
pub(crate) struct Options {
    /// Run only these groups.
    #[arg(value_name = "GROUP", value_parser = GROUPS.map(|(name, _)| name))]
    groups: Vec<String>,
    /// Print the commands of the groups, and stop.
    #[arg(long)]
    list: bool,
}

/// Returns whether every check passed.
pub(crate) fn command(Options { groups, list }: &Options) -> Result<bool> {
    let selected = GROUPS.iter().filter(|(name, _)| groups.is_empty() || groups.iter().any(|group| group == name));
    let checks = selected.flat_map(|(group, lines)| lines.iter().map(move |line| (group, line)));
    if *list {
        checks.for_each(|(group, line)| println!("{group:<8} cargo xtask {line}"));
        return Ok(true);
    }
    let xtask = Xtask::copy_to(&run::target().join("release-checks"))?;
    let (mut rows, mut failed) = (Vec::new(), 0);
    for (_, line) in checks {
        println!("\n=== cargo xtask {line}");
        let (success, times) = xtask.run(0, |child| child.args(line.split(' ')))?;
        rows.push(format!("{:<6} {times}  cargo xtask {line}", if success { "ok" } else { "FAILED" }));
        failed += usize::from(!success);
    }
    println!("\n{}\n{} passed, {failed} failed", rows.join("\n"), rows.len() - failed);
    Ok(failed == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_release_workflow_runs_every_group() {
        let workflow = std::fs::read_to_string(run::root().join(".github/workflows/release.yml")).unwrap();
        assert!(workflow.contains(&format!("group: [{}]", GROUPS.map(|(name, _)| name).join(", "))));
    }
}

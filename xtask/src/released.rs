//! Exports and builds released versions from the git history, for the checks of compatibility.
//!
//! Invariant: each version has its own folder below the target directory, and the working tree is not touched.

use crate::run;
use anyhow::{Context, Result};
use std::path::{Path, PathBuf};

/// The commit of the latest release.
pub(crate) const LATEST: &str = "2cfbe22";

/// The folder in which [`build`] exports this commit.
pub(crate) fn tree(commit: &str) -> PathBuf {
    run::target().join(format!("released-{commit}/tree"))
}

/// Writes the files of a commit to `tree`. They get the commit's timestamp, so cargo does not rebuild them on later runs.
pub(crate) fn export(commit: &str, tree: &Path) -> Result<()> {
    let archive = tree.with_extension("tar");
    std::fs::create_dir_all(tree).with_context(|| format!("cannot create {}", tree.display()))?;
    run::check(run::command("git").args(["archive", commit, "--output"]).arg(&archive))
        .with_context(|| format!("cannot export commit {commit}: fetch the full history"))?;
    run::check(run::command("tar").arg("-xf").arg(&archive).arg("-C").arg(tree))
}

/// Builds the server of a commit, and returns its binary.
pub(crate) fn build(commit: &str, debug: bool) -> Result<PathBuf> {
    Ok(build_targets(commit, debug, &["-p", "node", "--bin", "starling"])?.join("starling"))
}

/// Builds `starling` and `loadtest` of a commit without optimization, and returns their folder.
pub(crate) fn build_tools(commit: &str) -> Result<PathBuf> {
    build_targets(commit, true, &["-p", "node", "-p", "loadtest", "--bins"])
}

fn build_targets(commit: &str, debug: bool, targets: &[&str]) -> Result<PathBuf> {
    let tree = tree(commit);
    let target = tree.with_file_name("target");
    export(commit, &tree)?;
    let (profile, output) = if debug { ("dev", "debug") } else { ("release", "release") };
    let mut cargo = run::cargo(&["build", "--profile", profile, "--locked"]);
    run::check(cargo.args(targets).current_dir(&tree).env("CARGO_TARGET_DIR", &target))?;
    Ok(target.join(output))
}

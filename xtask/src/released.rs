//! Exports and builds released versions from the git history, for the checks of compatibility.
//!
//! Invariants: each version has its own folder below the target directory, and the working tree is not touched; the
//! versions share their compiled dependencies, but never a workspace crate.

use crate::run;
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The commit of the latest release.
pub(crate) const LATEST: &str = "2cfbe22";

/// The folder in which [`build`] exports this commit.
pub(crate) fn tree(commit: &str) -> PathBuf {
    run::target().join(format!("released-{commit}/tree"))
}

/// Writes the files of a commit to `tree`. They get the current time, because cargo would otherwise reuse the crates of
/// another commit that has the same version number.
pub(crate) fn export(commit: &str, tree: &Path) -> Result<()> {
    let archive = tree.with_extension("tar");
    fs::create_dir_all(tree).with_context(|| format!("cannot create {}", tree.display()))?;
    run::check(run::command("git").args(["archive", commit, "--output"]).arg(&archive))
        .with_context(|| format!("cannot export commit {commit}: fetch the full history"))?;
    run::check(run::command("tar").arg("-xmf").arg(&archive).arg("-C").arg(tree))
}

/// Returns a development build of a commit's server.
pub(crate) fn build(commit: &str) -> Result<PathBuf> {
    Ok(build_programs(commit, &[("node", "starling")])?.join("starling"))
}

/// Returns the folder with development builds of a commit's `starling` and `loadtest`.
pub(crate) fn build_tools(commit: &str) -> Result<PathBuf> {
    build_programs(commit, &[("node", "starling"), ("loadtest", "loadtest")])
}

/// Builds these programs of these packages unless an earlier run has, and returns their folder.
fn build_programs(commit: &str, programs: &[(&str, &str)]) -> Result<PathBuf> {
    let (tree, target) = (tree(commit), run::target().join("released"));
    let folder = tree.with_file_name("programs");
    let are_built = || programs.iter().all(|(_, name)| folder.join(name).is_file());
    if are_built() {
        return Ok(folder);
    }
    // Another process may be building a release, whose programs have the same paths until they are moved.
    fs::create_dir_all(&target)?;
    let lock = fs::File::create(target.join("lock"))?;
    lock.lock()?;
    if are_built() {
        return Ok(folder);
    }
    println!("building the release {commit} (once, some minutes)");
    export(commit, &tree)?;
    let profile = tree.with_file_name("profile.toml");
    fs::write(&profile, development_profile()?)?;
    // The release checks run tests that have timeouts meanwhile.
    let mut cargo = run::cargo_at_low_priority(&["build", "--quiet", "--locked", "--config"]);
    cargo.arg(profile).args(programs.iter().flat_map(|(package, name)| ["--package", package, "--bin", name]));
    run::check(cargo.current_dir(&tree).env("CARGO_TARGET_DIR", &target).env("CARGO_INCREMENTAL", "0"))?;
    fs::create_dir_all(&folder)?;
    for (_, name) in programs {
        fs::rename(target.join("debug").join(name), folder.join(name))
            .with_context(|| format!("the build of {commit} has no {name}"))?;
    }
    Ok(folder)
}

/// The end of this tree's manifest. With one profile for all releases, each dependency is compiled once.
fn development_profile() -> Result<String> {
    let manifest = fs::read_to_string(run::root().join("Cargo.toml"))?;
    let start = manifest.find("\n[profile.dev]\n").context("Cargo.toml has no [profile.dev]")?;
    Ok(manifest[start..].to_owned())
}

/// The files of the working tree that differ from the latest release, including those that Git does not track.
pub(crate) fn changed_files() -> Result<BTreeSet<PathBuf>> {
    let tracked = run::output(run::command("git").args(["diff", "--name-only", LATEST]))
        .context("cannot compare with the latest release: fetch the full history")?;
    let untracked = run::output(run::command("git").args(["ls-files", "--others", "--exclude-standard"]))?;
    Ok(tracked.lines().chain(untracked.lines()).map(|name| run::root().join(name)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manifest_ends_with_the_development_profile() {
        let settings: toml::Table = toml::from_str(&development_profile().unwrap()).unwrap();
        assert_eq!(settings.keys().collect::<Vec<_>>(), ["profile"]);
    }
}

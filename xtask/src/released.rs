//! Exports and builds the latest release from the Git history, for the checks of compatibility.
//!
//! Invariant: the release has its own folder below the target directory, and the working tree is not touched.

use crate::run;
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The commit of the latest release.
pub(crate) const LATEST: &str = "f733706";

fn folder() -> PathBuf {
    run::target().join(format!("released-{LATEST}"))
}

/// Returns the folder with the source files of the latest release.
pub(crate) fn tree() -> Result<PathBuf> {
    let tree = folder().join("tree");
    once(&tree, |draft| {
        let archive = draft.with_extension("tar");
        run::check(run::command("git").args(["archive", LATEST, "--output"]).arg(&archive))
            .with_context(|| format!("cannot export commit {LATEST}: fetch the full history"))?;
        run::check(run::command("tar").arg("-xf").arg(&archive).arg("-C").arg(draft))
    })?;
    Ok(tree)
}

/// Returns the folder with debug builds of `starling` and `loadtest` from the latest release.
pub(crate) fn programs() -> Result<PathBuf> {
    let (programs, target) = (folder().join("programs"), folder().join("target"));
    once(&programs, |draft| {
        println!("building the release {LATEST} (once, some minutes)");
        // Build at low priority, because the release checks meanwhile run tests that have timeouts.
        let mut cargo = run::cargo_at_low_priority(&["build", "--quiet", "--locked", "-p", "node", "-p", "loadtest"]);
        run::check(cargo.current_dir(tree()?).env("CARGO_TARGET_DIR", &target).env("CARGO_INCREMENTAL", "0"))?;
        for name in ["starling", "loadtest"] {
            fs::rename(target.join("debug").join(name), draft.join(name))
                .with_context(|| format!("the build of {LATEST} has no {name}"))?;
        }
        Ok(())
    })?;
    Ok(programs)
}

/// Returns the path of a debug build of `starling` from the latest release.
pub(crate) fn server() -> Result<PathBuf> {
    Ok(programs()?.join("starling"))
}

/// Creates a folder with `fill`, unless it exists. The folder appears only when it is complete, and concurrent callers
/// wait until then.
fn once(path: &Path, fill: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    fs::create_dir_all(folder())?;
    let lock = fs::File::create(path.with_extension("lock"))?;
    lock.lock()?;
    if !path.is_dir() {
        let draft = path.with_extension("draft");
        run::empty_folder(&draft)?;
        fill(&draft)?;
        fs::rename(draft, path)?;
    }
    Ok(())
}

/// The files of the working tree that differ from the latest release, including those that Git does not track.
pub(crate) fn changed_files() -> Result<BTreeSet<PathBuf>> {
    let tracked = run::output(run::command("git").args(["diff", "--name-only", LATEST]))
        .context("cannot compare with the latest release: fetch the full history")?;
    let untracked = run::output(run::command("git").args(["ls-files", "--others", "--exclude-standard"]))?;
    Ok(tracked.lines().chain(untracked.lines()).map(|name| run::root().join(name)).collect())
}

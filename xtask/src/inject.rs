//! Injects bugs into a copy of the tree, one at a time, to check that the tests can detect them.
//!
//! A bug is a patch file. The text before its first diff is a description, in which a line `run: NAME` names the test
//! or simulation that must fail. Make the diff with `git diff -U1`, so that nearby changes do not invalidate it.
//!
//! `cargo xtask plant` injects the bugs in `worker/bugs` and `node/bugs`.
//!
//! Invariants: the tree itself is never modified; a patch that does not apply or does not build is an error, not a
//! detection; each detecting test must pass without the bug.

mod detect;

use crate::{install, released, run};
use anyhow::{Context, Result};
use clap::Args;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) use detect::unit_fails;

/// Which bugs of a folder are injected.
#[derive(Args, Default)]
pub(crate) struct Selection {
    /// Only bugs whose name contains this.
    #[arg(long, default_value = "")]
    only: String,
    /// Only bugs whose patch has changed since the latest release, as it must when the lines around the bug change.
    #[arg(long)]
    changed: bool,
}

/// Returns true if each bug's test fails with the bug and passes without it.
pub(crate) fn command(selection: &Selection) -> Result<bool> {
    install::npm()?;
    install::worker_js()?;
    check_bugs(&[("worker/bugs", &detect::in_worker), ("node/bugs", &detect::in_node)], selection)
}

/// A function that runs a bug's test in the copy of the tree, and returns a description of the failure, if any.
type Find<'a> = &'a dyn Fn(&TreeCopy, &str) -> Result<Option<String>>;

/// A copy of the repository with its own target directory, into which bugs are injected.
pub(crate) struct TreeCopy(PathBuf);

/// A patch that injects a bug, and the test or simulation that must detect it.
struct Bug {
    name: String,
    patch: PathBuf,
    run: String,
}

/// Injects the selected bugs of these folders. Returns true if every bug is detected and every test passes without a bug.
///
/// # Errors
/// A patch does not apply or does not build.
pub(crate) fn check_bugs(folders: &[(&str, Find<'_>)], selection: &Selection) -> Result<bool> {
    let (mut selected, mut found) = (0, 0);
    for (folder, find) in folders {
        let bugs = read(folder, selection)?;
        selected += bugs.len();
        found += if bugs.is_empty() { 0 } else { count_found(&bugs, find)? };
    }
    println!("{found} of {selected} injected bugs found");
    // Selecting no bug is a failure, unless `--changed` is the only filter.
    Ok(found == selected && (selected > 0 || (selection.changed && selection.only.is_empty())))
}

fn count_found(bugs: &[Bug], find: Find<'_>) -> Result<usize> {
    let copy = TreeCopy(run::target().join("planted"));
    fs::create_dir_all(&copy.0)?;
    let lock = fs::File::create(copy.0.join("lock"))?;
    lock.try_lock().context("another process is already using the copy of the tree")?;
    let files = run::output(run::command("git").args(["ls-files", "--cached", "--others", "--exclude-standard"]))?;
    copy.fill(&run::root(), &files)?;
    let mut broken = BTreeSet::new();
    for run in bugs.iter().map(|bug| bug.run.as_str()).collect::<BTreeSet<_>>() {
        match find(&copy, run)? {
            None => println!("--- {run}: passes without an injected bug"),
            Some(what) => {
                println!("--- {run}: BROKEN: it fails without an injected bug: {what}");
                broken.insert(run);
            }
        }
    }
    let mut found = 0;
    for Bug { name, patch, run } in bugs.iter().filter(|bug| !broken.contains(bug.run.as_str())) {
        apply(&copy.tree(), patch, &[]).with_context(|| format!("{name}.patch no longer applies"))?;
        let what = find(&copy, run);
        apply(&copy.tree(), patch, &["--reverse"])?;
        match what.with_context(|| format!("with {name}.patch"))? {
            Some(what) => {
                println!("--- {name}: found. {what}");
                found += 1;
            }
            None => println!("--- {name}: MISSED by {run}"),
        }
    }
    Ok(found)
}

/// Reads the selected bugs of a folder, sorted by name.
fn read(folder: &str, Selection { only, changed }: &Selection) -> Result<Vec<Bug>> {
    let (mut bugs, changed) = (Vec::new(), changed.then(released::changed_files).transpose()?);
    for patch in run::list(&run::root().join(folder))? {
        let Some(name) = patch.file_name().and_then(|name| name.to_str()?.strip_suffix(".patch")) else { continue };
        if name.contains(only) && changed.as_ref().is_none_or(|changed| changed.contains(&patch)) {
            let text = fs::read_to_string(&patch)?;
            let run = text.lines().find_map(|line| line.strip_prefix("run: "));
            let run = run.with_context(|| format!("{name}.patch has no `run:` line"))?.to_owned();
            bugs.push(Bug { name: name.to_owned(), patch: patch.clone(), run });
        }
    }
    bugs.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(bugs)
}

impl TreeCopy {
    fn tree(&self) -> PathBuf {
        self.0.join("tree")
    }

    fn target(&self) -> PathBuf {
        self.0.join("target")
    }

    /// A `cargo` command that runs in the copy and uses its target directory.
    pub(crate) fn cargo(&self, arguments: &[&str]) -> Command {
        let mut cargo = run::cargo(arguments);
        cargo.current_dir(self.tree()).env("CARGO_TARGET_DIR", self.target()).env("RUST_BACKTRACE", "0");
        cargo
    }

    /// Symlinks a folder of installed packages into the copy of the tree.
    fn share(&self, folder: &str) -> Result<()> {
        let link = self.tree().join(folder);
        if !link.is_symlink() {
            std::os::unix::fs::symlink(run::root().join(folder), link)?;
        }
        Ok(())
    }

    /// Copies `files`, one path per line, from `root`. Deletes earlier copies of files that `root` no longer has,
    /// because cargo would still find a removed test or module.
    fn fill(&self, root: &Path, files: &str) -> Result<()> {
        let (tree, index) = (self.tree(), self.0.join("files"));
        for name in fs::read_to_string(&index).unwrap_or_default().lines() {
            if !root.join(name).is_file() && tree.join(name).is_file() {
                fs::remove_file(tree.join(name))?;
            }
        }
        fs::write(&index, files)?;
        for name in files.lines() {
            let (from, to) = (root.join(name), tree.join(name));
            // Skip a file that git still lists but that has been deleted from the working tree.
            let Ok(content) = fs::read(&from) else { continue };
            // An unchanged file keeps its modification time, so that cargo does not rebuild it.
            if fs::read(&to).is_ok_and(|old| old == content) {
                continue;
            }
            fs::create_dir_all(to.parent().unwrap_or(&tree))?;
            fs::write(&to, content).with_context(|| format!("cannot write {}", to.display()))?;
        }
        Ok(())
    }
}

/// Applies a patch to `tree`. Its lines may have moved, but its context must match exactly.
fn apply(tree: &Path, patch: &Path, more: &[&str]) -> Result<()> {
    let mut command = run::command("patch");
    command.current_dir(tree).args(["--quiet", "--strip=1", "--force", "--fuzz=0", "--no-backup-if-mismatch"]);
    run::check(command.args(more).arg("--input").arg(patch))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each folder of bugs, with the crate whose unit tests its `run:` lines name.
    const FOLDERS: [(&str, &str); 4] =
        [("worker/bugs", ""), ("node/bugs", "node"), ("mesh/bugs", "mesh"), ("mesh/slot-bugs", "mesh")];

    fn file_contains(path: &str, text: &str) -> bool {
        fs::read_to_string(run::root().join(path)).is_ok_and(|content| content.contains(text))
    }

    /// Whether the sources define this end-to-end test, unit test or scenario of the slot simulator.
    fn is_defined(package: &str, run: &str) -> bool {
        if let Some((suite, name)) = run.split_once(".test.mjs ") {
            let source = fs::read_to_string(install::tests().join(format!("{suite}.test.mjs"))).unwrap_or_default();
            return source.lines().any(|line| line.trim_start().starts_with("test(") && line.contains(name));
        }
        if let Some((file, name)) = run.split_once(".py ") {
            return file_contains(&format!("tests/{file}.py"), &format!("def {name}("));
        }
        let Some((module, name)) = run.rsplit_once("::") else {
            return file_contains("mesh/src/slot/tests/simulation/runs.rs", &format!("name: \"{run}\""));
        };
        // A `tests` module may be inline in its parent's file.
        [module, module.trim_end_matches("::tests")].iter().any(|module| {
            file_contains(&format!("{package}/src/{}.rs", module.replace("::", "/")), &format!("fn {name}("))
        })
    }

    #[test]
    fn the_patch_of_the_overhead_trial_applies() {
        apply(&run::root(), &run::root().join("bench/unobserved.patch"), &["--dry-run"]).unwrap();
    }

    #[test]
    fn every_patch_applies_and_names_an_existing_test() {
        let mut problems = Vec::new();
        for (folder, package) in FOLDERS {
            let bugs = read(folder, &Selection::default()).unwrap();
            assert!(!bugs.is_empty(), "{folder} has no patches");
            for Bug { name, patch, run } in bugs {
                if let Err(error) = apply(&run::root(), &patch, &["--dry-run"]) {
                    problems.push(format!("{folder}/{name}.patch does not apply: {error:#}"));
                }
                if !is_defined(package, &run) {
                    problems.push(format!("{folder}/{name}.patch names an unknown test or scenario: {run}"));
                }
            }
        }
        assert!(problems.is_empty(), "{}", problems.join("\n"));
    }

    #[test]
    fn the_copy_loses_a_file_that_was_removed_from_the_tree() {
        let (root, folder) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let copy = TreeCopy(folder.path().to_owned());
        for name in ["kept.rs", "removed.rs"] {
            fs::write(root.path().join(name), name).unwrap();
        }
        copy.fill(root.path(), "kept.rs\nremoved.rs").unwrap();
        assert!(copy.tree().join("removed.rs").exists());
        fs::remove_file(root.path().join("removed.rs")).unwrap();
        copy.fill(root.path(), "kept.rs").unwrap();
        assert_eq!(run::list(&copy.tree()).unwrap(), [copy.tree().join("kept.rs")]);
    }

    #[test]
    fn unknown_tests_and_scenarios_are_not_defined() {
        for run in ["no-such-scenario", "slot::tests::votes::no_such_test", "api.test.mjs no such test"] {
            assert!(!is_defined("mesh", run), "{run}");
        }
    }
}

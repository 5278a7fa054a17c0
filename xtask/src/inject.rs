//! Injects bugs into a copy of the tree, one at a time, to check that the tests can detect them.
//!
//! A bug is a patch file. The text before its first diff is a description, in which a line `run: NAME` names the test
//! or simulation that must fail. Make the diff with `git diff -U1`, so that nearby changes do not invalidate it.
//!
//! `cargo xtask plant` injects the bugs in `node/bugs`, which the tests of `node` and the end-to-end tests must detect.
//!
//! Invariants: the tree itself is never modified; a patch that does not apply or does not build is an error, not a
//! detection; each detecting test must pass without the bug.

use crate::{counts, install, released, run};
use anyhow::{Context, Result, bail};
use clap::Args;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Which bugs of a folder are injected.
#[derive(Args, Default)]
pub(crate) struct Selection {
    /// Only bugs whose name contains this.
    #[arg(long, default_value = "")]
    only: String,
    /// Only bugs whose patch, or a file that it modifies, has changed since the latest release.
    #[arg(long)]
    changed: bool,
}

/// Injects the bugs of `node/bugs`. Returns true if each bug's test fails with the bug and passes without it.
pub(crate) fn command(selection: &Selection) -> Result<bool> {
    install::npm()?;
    check_bugs("node/bugs", selection, fails)
}

/// A copy of the repository with its own target directory, into which bugs are injected.
pub(crate) struct TreeCopy(PathBuf);

/// A patch that injects a bug, and the test or simulation that must detect it.
struct Bug {
    name: String,
    patch: PathBuf,
    run: String,
}

/// Injects the selected bugs of `folder`. `find` runs the bug's test in the copy and returns a
/// description of the failure, if any. Returns true if every bug is detected and every test passes without a bug.
///
/// # Errors
/// A patch does not apply or does not build.
pub(crate) fn check_bugs(
    folder: &str,
    selection: &Selection,
    find: impl Fn(&TreeCopy, &str) -> Result<Option<String>>,
) -> Result<bool> {
    let bugs = read(folder, selection)?;
    if bugs.is_empty() {
        println!("no bug of {folder} is selected");
        // A name that matches nothing is a mistake.
        return Ok(selection.changed && selection.only.is_empty());
    }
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
    println!("{found} of {} injected bugs found", bugs.len());
    Ok(found == bugs.len())
}

/// Reads the selected bugs of a folder, sorted by name.
fn read(folder: &str, Selection { only, changed }: &Selection) -> Result<Vec<Bug>> {
    let mut bugs = Vec::new();
    for patch in run::list(&run::root().join(folder))? {
        let Some(name) = patch.file_name().and_then(|name| name.to_str()?.strip_suffix(".patch")) else { continue };
        let text = fs::read_to_string(&patch)?;
        if name.contains(only) && (!changed || has_changed(&patch, &text)?) {
            let run = text.lines().find_map(|line| line.strip_prefix("run: "));
            let run = run.with_context(|| format!("{name}.patch has no `run:` line"))?.to_owned();
            bugs.push(Bug { name: name.to_owned(), patch: patch.clone(), run });
        }
    }
    bugs.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(bugs)
}

/// Whether a patch, or a file that it modifies, has changed since the latest release.
fn has_changed(patch: &Path, text: &str) -> Result<bool> {
    modified_files(text).try_fold(released::has_changed(patch)?, |any, file| Ok(any || released::has_changed(file)?))
}

fn modified_files(patch: &str) -> impl Iterator<Item = &Path> {
    patch.lines().filter_map(|line| line.strip_prefix("+++ b/")?.split('\t').next()).map(Path::new)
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

/// Runs a test of `node`, given by its path, or an end-to-end test, given as `SUITE.test.mjs NAME PATTERN`. Returns a
/// description if it fails.
fn fails(copy: &TreeCopy, test: &str) -> Result<Option<String>> {
    let Some((suite, name)) = test.split_once(".test.mjs ") else { return unit_fails(copy, "node", test) };
    run::check(&mut copy.cargo(&["build", "--quiet", "--locked", "-p", "node", "--bins", "--examples"]))?;
    let mut node = run::command("node");
    node.current_dir(install::tests()).args(["--test", "--test-reporter=spec", "--test-name-pattern", name]);
    node.arg(format!("{suite}.test.mjs")).env("STARLING_BIN", copy.target().join("debug/starling"));
    run_test(node, test, counts::node)
}

/// Runs a crate's unit test by its path. Returns a description if it fails.
pub(crate) fn unit_fails(copy: &TreeCopy, package: &str, test: &str) -> Result<Option<String>> {
    let unit = ["test", "--quiet", "--locked", "-p", package, "--lib", test, "--", "--exact"];
    run::check(&mut copy.cargo(&[&unit[..6], &["--no-run"]].concat()))?;
    run_test(copy.cargo(&unit), test, counts::libtest)
}

fn run_test(mut command: Command, test: &str, count: fn(&str) -> Result<counts::Count>) -> Result<Option<String>> {
    let output = command.output().with_context(|| format!("cannot run {test}"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    match count(&text).with_context(|| text.clone())? {
        counts::Count { passed: 0, failed: 0 } => bail!("no test is called {test}"),
        counts::Count { failed: 0, .. } => Ok(None),
        counts::Count { failed, .. } => Ok(Some(format!("{failed} failed: {test}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each folder of bugs, with the crate whose unit tests its `run:` lines name.
    const FOLDERS: [(&str, &str); 3] = [("node/bugs", "node"), ("mesh/bugs", "mesh"), ("mesh/slot-bugs", "mesh")];

    fn file_contains(path: &str, text: &str) -> bool {
        fs::read_to_string(run::root().join(path)).is_ok_and(|content| content.contains(text))
    }

    /// Whether the sources define this end-to-end test, unit test or scenario of the slot simulator.
    fn is_defined(package: &str, run: &str) -> bool {
        if let Some((suite, name)) = run.split_once(".test.mjs ") {
            let source = fs::read_to_string(install::tests().join(format!("{suite}.test.mjs"))).unwrap_or_default();
            return source.lines().any(|line| line.trim_start().starts_with("test(") && line.contains(name));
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
                let text = fs::read_to_string(&patch).unwrap();
                if !modified_files(&text).any(|file| run::root().join(file).is_file()) {
                    problems.push(format!("{folder}/{name}.patch has no line `+++ b/FILE`, by which it is selected"));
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

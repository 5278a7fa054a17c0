//! Records the checks that have passed, so that an interrupted run continues.
//!
//! Invariant: a result counts only for the files with which the check began and ended.

use crate::run;
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};

/// The checks that have passed on one state of the working tree. Each has a file in `folder` with its running times.
pub(super) struct Record {
    root: PathBuf,
    tree: String,
    folder: PathBuf,
}

impl Record {
    /// Opens the record of passed checks for the current files of the repository at `root`. The folder `records` holds
    /// one record for each state of those files.
    pub(super) fn open(root: &Path, records: &Path) -> Result<Record> {
        let tree = hash_of_tree(root)?;
        let folder = records.join(&tree);
        fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        Ok(Record { root: root.to_owned(), tree, folder })
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// The recorded running times of a check. `None` unless it has passed.
    pub(super) fn times_of(&self, check: &str) -> Option<String> {
        fs::read_to_string(self.folder.join(check)).ok().filter(|times| !times.is_empty())
    }

    /// Records that a check has passed. Returns false, and records nothing, if the files have changed meanwhile.
    pub(super) fn add(&self, check: &str, times: &str) -> Result<bool> {
        let is_current = hash_of_tree(&self.root)? == self.tree;
        if is_current {
            fs::write(self.folder.join(check), times).with_context(|| format!("cannot record `{check}`"))?;
        }
        Ok(is_current)
    }
}

/// The hash that Git would give the tree if all files were added. The repository's own index stays as it is.
fn hash_of_tree(root: &Path) -> Result<String> {
    let scratch = tempfile::tempdir()?;
    let git = |arguments: &[&str]| {
        let mut git = run::command("git");
        run::output(git.args(arguments).current_dir(root).env("GIT_INDEX_FILE", scratch.path().join("index")))
    };
    git(&["add", "--all"])?;
    Ok(git(&["write-tree"])?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_counts_only_for_the_same_files() {
        let (root, records) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        run::check(run::command("git").args(["init", "--quiet"]).current_dir(&root)).unwrap();
        let write = |name: &str, text: &str| fs::write(root.path().join(name), text).unwrap();
        let open = || Record::open(root.path(), records.path()).unwrap();
        write(".gitignore", "output");
        write("source", "one");
        let first = open();
        assert!(first.add("trial stock", "3 s").unwrap());

        write("output", "of the trial");
        assert_eq!(open().times_of("trial stock").as_deref(), Some("3 s"));
        assert_eq!(open().times_of("model"), None);

        write("source", "two");
        assert_eq!(open().times_of("trial stock"), None);
        assert!(!first.add("model", "4 s").unwrap());

        write("source", "one");
        assert_eq!(
            [open().times_of("trial stock").as_deref(), open().times_of("model").as_deref()],
            [Some("3 s"), None]
        );
    }
}

//! `cargo xtask tidy`: checks the repository conventions that can be checked mechanically.
//!
//! Invariants: a rule is a pure function from files to findings, and has a test with a bad example; the tree is walked
//! once; findings are sorted by path.

mod circles;
mod imports;
mod layers;
pub(crate) mod links;
mod manifests;
mod messages;
mod portability;
mod production;
mod source;
mod text;
mod versions;

use crate::run;
use anyhow::{Context, Result};
use std::fmt;
use std::path::Path;

/// Directory entries that hold no project files. In a git worktree, `.git` is a file.
const NOT_OURS: [&str; 11] = [
    ".git",
    "target",
    "node_modules",
    "dist",
    ".next",
    "starling-data",
    "__pycache__",
    ".ruff_cache",
    ".mypy_cache",
    ".venv",
    "corpus",
];

/// A violation of a rule: its location, and how to fix it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    /// The path from the root of the tree, with `:LINE` if the finding concerns one line.
    pub(crate) place: String,
    pub(crate) what: String,
}

impl Finding {
    fn at(path: &str, line: usize, what: impl Into<String>) -> Finding {
        Finding { place: format!("{path}:{line}"), what: what.into() }
    }

    fn of(path: &str, what: impl Into<String>) -> Finding {
        Finding { place: path.to_owned(), what: what.into() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.what)
    }
}

/// A text file of the tree.
pub(crate) struct File {
    /// Path from the root, with `/`.
    pub(crate) path: String,
    pub(crate) text: String,
}

/// `cargo xtask tidy`: prints the findings; true when there is none.
pub(crate) fn command() -> Result<bool> {
    let (files, strangers) = walk(&run::root())?;
    let mut findings = check(&files)?;
    findings.extend(strangers);
    for finding in &findings {
        println!("tidy: {finding}");
    }
    println!("tidy: {} files, {} findings", files.len(), findings.len());
    Ok(findings.is_empty())
}

/// Applies every rule to these files.
fn check(files: &[File]) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for file in files {
        findings.extend(text::check(&file.path, &file.text));
        if file.path.ends_with(".rs") {
            findings.extend(source::opening(file));
        }
    }
    let sources = production::of(files);
    findings.extend(sources.iter().filter_map(source::length));
    findings.extend(sources.iter().flat_map(layers::check));
    findings.extend(circles::check(&sources));
    for code in &sources {
        let original = files.iter().find(|file| file.path == code.path);
        findings.extend(original.into_iter().flat_map(|original| portability::check(code, original)));
    }
    findings.extend(source::confined(&sources));
    findings.extend(links::check(files));
    findings.extend(messages::check(files));
    findings.extend(manifests::check(files)?);
    findings.extend(versions::check(files)?);
    findings.sort();
    Ok(findings)
}

/// Returns the text files below `root`, sorted by path, and a finding for each unexpected binary file. A stray binary
/// is easily committed and then stays in the git history.
pub(crate) fn walk(root: &Path) -> Result<(Vec<File>, Vec<Finding>)> {
    let (mut files, mut strangers) = (Vec::new(), Vec::new());
    let mut folders = vec![root.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).with_context(|| format!("cannot list {}", folder.display()))? {
            let entry = entry?;
            if NOT_OURS.iter().any(|name| entry.file_name() == *name) {
                continue;
            }
            let (path, kind) = (entry.path(), entry.file_type()?);
            if kind.is_dir() {
                folders.push(path);
            } else if kind.is_file() {
                let name = path.strip_prefix(root)?.to_string_lossy().replace('\\', "/");
                match std::fs::read_to_string(&path) {
                    Ok(text) => files.push(File { path: name, text }),
                    Err(_) if name.ends_with(".png") || name.starts_with("fuzz/seeds/") => {}
                    Err(error) => strangers.push(Finding::of(&name, format!("neither text nor an image: {error}"))),
                }
            }
        }
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok((files, strangers))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_walk_skips_folders_that_are_not_ours_and_finds_strangers() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("a/target")).unwrap();
        std::fs::write(root.path().join("a/target/x.rs"), "x").unwrap();
        std::fs::write(root.path().join("a/b.rs"), "b").unwrap();
        for name in ["a/picture.png", "a/program"] {
            std::fs::write(root.path().join(name), [0xff, 0xfe, 0]).unwrap();
        }
        let (files, strangers) = walk(root.path()).unwrap();
        assert_eq!(files.iter().map(|file| &*file.path).collect::<Vec<_>>(), ["a/b.rs"]);
        assert_eq!(strangers.iter().map(|finding| &*finding.place).collect::<Vec<_>>(), ["a/program"]);
    }
}

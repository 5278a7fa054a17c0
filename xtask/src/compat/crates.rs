//! Compares the public API of the library crates with the latest release, using cargo-semver-checks.
//!
//! This module generates the rustdoc JSON, because that tool would ignore `Cargo.lock` and compile the dependencies
//! again for each crate and version.
//!
//! Invariant: both versions share the compiled dependencies, but never an artifact of a workspace crate.

use crate::released::{self, LATEST};
use crate::{install, run};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};

/// The packages that other programs can depend on, and the names of their libraries.
pub(super) const LIBRARIES: [(&str, &str); 5] = [
    ("protocol", "protocol"),
    ("mesh", "mesh"),
    ("persistence", "persistence"),
    ("node", "starling"),
    ("chaos", "chaos"),
];

/// Fails if a crate, or `only` this one, has a change that needs a major version.
pub(super) fn check(only: Option<&str>) -> Result<()> {
    install::make()?;
    install::semver_checks()?;
    let (baseline, current) = (baseline()?, run::target().join("compat/current"));
    document(&run::root(), &current)?;
    let mut failed = Vec::new();
    for (package, library) in LIBRARIES {
        if only.is_some_and(|wanted| wanted != package) {
            continue;
        }
        println!("--- {package}");
        // The release type is fixed. Derived from the versions, a step from 0.1 to 0.2 would allow every break.
        let mut check = run::cargo(&["semver-checks", "--release-type", "minor"]);
        check.arg("--baseline-rustdoc").arg(json(&baseline, library));
        if !run::tee(check.arg("--current-rustdoc").arg(json(&current, library)))?.success {
            failed.push(package);
        }
    }
    ensure!(failed.is_empty(), "the comparison with {LATEST} failed for {}: see above", failed.join(", "));
    Ok(())
}

fn json(folder: &Path, library: &str) -> PathBuf {
    folder.join(library).with_extension("json")
}

/// The folder with the API of the release. It is generated once for each toolchain.
fn baseline() -> Result<PathBuf> {
    let version = run::output(run::command("rustdoc").arg("--version"))?;
    let folder = run::target().join(format!("compat/{LATEST}-{}", version.split(' ').nth(1).unwrap_or_default()));
    if LIBRARIES.iter().all(|(_, library)| json(&folder, library).is_file()) {
        return Ok(folder);
    }
    let tree = folder.join("tree");
    released::export(LATEST, &tree)?;
    // Cargo identifies a workspace crate by its name, version and relative path, so the release needs another version.
    let manifest = fs::read_to_string(tree.join("Cargo.toml"))?;
    let line = manifest.lines().find(|line| line.starts_with("version = ")).context("the release has no version")?;
    fs::write(tree.join("Cargo.toml"), manifest.replacen(&format!("\n{line}"), "\nversion = \"0.0.0\"", 1))?;
    run::check(run::cargo(&["update", "--workspace", "--quiet"]).current_dir(&tree))?;
    document(&tree, &folder)?;
    Ok(folder)
}

/// Writes the rustdoc JSON of a tree's libraries to `folder`.
fn document(tree: &Path, folder: &Path) -> Result<()> {
    let output = run::target().join("doc");
    // Cargo would skip a crate whose HTML pages are up to date.
    run::empty_folder(&output)?;
    let mut cargo = run::cargo(&["doc", "--locked", "--no-deps", "--lib"]);
    cargo.args(LIBRARIES.iter().flat_map(|(package, _)| ["-p", package])).current_dir(tree);
    cargo.env("RUSTDOC", run::root().join("xtask/src/compat/rustdoc.sh"));
    run::check(cargo.env("CARGO_TARGET_DIR", run::target()))?;
    fs::create_dir_all(folder)?;
    for (_, library) in LIBRARIES {
        fs::rename(json(&output, library), json(folder, library))
            .with_context(|| format!("rustdoc wrote no JSON for {library}"))?;
    }
    Ok(())
}

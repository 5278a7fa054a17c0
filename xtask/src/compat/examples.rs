//! Type-checks the Rust examples of the latest release, unchanged, against this tree.
//!
//! Invariant: the examples form a package outside the workspace, as a user's program does. It has the workspace's lock
//! file, profile and target directory, so the dependencies are not compiled again.

use crate::released::{self, LATEST};
use crate::{install, run};
use anyhow::{Context, Result};
use std::fs;

/// Fails if an example does not compile.
pub(super) fn check() -> Result<()> {
    install::make()?;
    let (root, package) = (run::root(), run::target().join("compat"));
    run::empty_folder(&package.join("examples"))?;
    for example in run::list(&released::tree()?.join("node/examples"))? {
        fs::copy(&example, package.join("examples").join(example.file_name().unwrap_or_default()))?;
    }
    let workspace: toml::Table = toml::from_str(&fs::read_to_string(root.join("Cargo.toml"))?)?;
    let (node, profile) = (root.join("node").display().to_string(), workspace["profile"]["dev"].clone());
    let manifest = toml::toml! {
        [package]
        name = "released-examples"
        edition = "2024"

        [dependencies]
        anyhow = "1"
        node = { path = node }
        serde_json = "1"
        tokio = "1"

        [profile]
        dev = profile

        [workspace]
    };
    fs::write(package.join("Cargo.toml"), manifest.to_string())?;
    fs::copy(root.join("Cargo.lock"), package.join("Cargo.lock"))?;
    let mut cargo = run::cargo(&["check", "--examples", "--manifest-path"]);
    run::check(cargo.arg(package.join("Cargo.toml")).env("CARGO_TARGET_DIR", run::target()))
        .with_context(|| format!("the Rust examples of {LATEST} do not compile"))
}

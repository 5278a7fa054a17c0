//! Lists the names that the files of a tree define: configuration keys, chart values, and the packages' exports.
//!
//! Invariant: the `k8s` and `nextest` steps check the list of keys against the code, by way of the reference page.

use super::schema;
use super::surface::Surface;
use crate::{install, run};
use anyhow::{Context, Result};
use std::path::Path;

pub(super) fn add(tree: &Path, surface: &mut Surface) -> Result<()> {
    let read = |file: &str| std::fs::read_to_string(tree.join(file)).with_context(|| format!("cannot read {file}"));
    for key in read("k8s/chart/files/config-keys.txt")?.lines() {
        let (table, name) = key.rsplit_once('.').unwrap_or(("", key));
        surface.add(&format!("key [{table}]"), [name]);
    }
    let values = serde_json::from_str(&read("k8s/chart/values.schema.json")?)?;
    for value in schema::fields(&values, &values, "") {
        let (top, below) = value.split_once('.').unzip();
        surface.add(&format!("chart {}", top.unwrap_or(&value)), below);
    }

    surface.add_lines(&exports(tree)?);
    Ok(())
}

/// The exports of the npm and Python packages of a tree, in the text form of `Surface`.
pub(crate) fn exports(tree: &Path) -> Result<String> {
    let scripts = run::root().join("xtask/src/compat");
    install::npm_of(&run::root().join("client"))?;
    let mut node = run::command("node");
    node.arg(scripts.join("exports.mjs")).args(["client", "worker/js"].map(|package| tree.join(package)));
    let mut python = run::command(install::python()?);
    python.arg("-B").arg(scripts.join("exports.py")).env("PYTHONPATH", tree.join("worker/python/src"));
    Ok(run::output(&mut node)? + &run::output(&mut python)?)
}

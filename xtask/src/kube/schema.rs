//! Validates rendered objects against JSON Schemas: those of Kubernetes, and the project's own policy.

use super::{Installations, VERSIONS};
use crate::{install, run};
use anyhow::Result;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

/// What every installation must satisfy.
const POLICY: &str = "xtask/k8s/policy.schema.yaml";

/// Validates each distinct object against the schemas of Kubernetes.
pub(super) fn kubernetes(installations: &Installations, folder: &Path) -> Result<()> {
    let distinct: BTreeSet<String> = installations.values().flatten().map(Value::to_string).collect();
    let file = folder.join("all.yaml");
    std::fs::write(&file, Vec::from_iter(distinct).join("\n---\n"))?;
    for version in VERSIONS {
        println!("validating against Kubernetes {version}");
        let mut validate = run::command(install::python()?.with_file_name("kubernetes-validate"));
        validate.args(["--quiet", "--no-warn", "--strict", "--kubernetes-version", version]);
        run::check(validate.arg(&file))?;
    }
    Ok(())
}

/// The violations of the project's policy, for each installation.
pub(super) fn violations<'a>(installations: impl IntoIterator<Item = &'a Vec<Value>>) -> Result<Vec<Vec<String>>> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, serde_json::to_string(&Vec::from_iter(installations))?)?;
    let mut validate = run::command(install::python()?);
    Ok(serde_json::from_str(&run::output(validate.args(["xtask/k8s/validate.py", POLICY]).arg(file.path()))?)?)
}

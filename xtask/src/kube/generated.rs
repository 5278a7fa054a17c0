//! The kustomize files that `xtask/k8s/render.py` derives from the chart. They are committed, so that kustomize users
//! need no Helm.

use super::render::template;
use crate::{install, run};
use anyhow::{Context, Result};
use std::collections::BTreeMap;

/// `cargo xtask k8s render`: rewrites the files that are stale.
pub(crate) fn write() -> Result<()> {
    for (path, text) in stale()? {
        std::fs::write(run::root().join("k8s").join(&path), text).with_context(|| format!("cannot write {path}"))?;
        println!("wrote k8s/{path}");
    }
    Ok(())
}

/// Returns a finding for each file that is stale.
pub(super) fn check() -> Result<Vec<String>> {
    let finding = |path| format!("k8s/{path} is stale: make changes in k8s/chart, and run `cargo xtask k8s render`");
    Ok(stale()?.into_keys().map(finding).collect())
}

/// The new text of each file that is missing or differs, by its path below `k8s`.
fn stale() -> Result<BTreeMap<String, String>> {
    let helm = template("starling", "")?;
    let mut script = run::command(install::python()?);
    script.arg("xtask/k8s/render.py").arg(helm.get_program()).args(helm.get_args());
    let mut files: BTreeMap<String, String> = serde_json::from_str(&run::output(&mut script)?)?;
    let folder = run::root().join("k8s");
    files.retain(|path, text| !std::fs::read_to_string(folder.join(path)).is_ok_and(|old| old == *text));
    Ok(files)
}

//! The `k8s` step: renders the manifests with kustomize, validates them against three Kubernetes versions, and checks
//! them against each other and the binary. It also checks the alerts with `promtool`.
//!
//! Invariant: the checks apply to the output of `kubectl kustomize`, never to a single source file.

mod alerts;
mod lint;
mod pod;

use crate::counts::Count;
use crate::{docs, install, run};
use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::path::{Path, PathBuf};

/// The oldest supported Kubernetes version, an intermediate one, and the newest with published schemas.
const VERSIONS: [&str; 3] = ["1.30", "1.33", "1.37"];
/// The kustomizations that are checked: those in the tree, and the example from the Kubernetes guide.
const APPLIED: [&str; 5] = [
    "starling/k8s/base",
    "starling/k8s/overlays/local",
    "starling/k8s/overlays/production",
    "starling/k8s/overlays/complete",
    "example",
];
const PAGE: &str = "docs/how-to/kubernetes.md";

/// Renders, validates and lints the manifests. Each schema validation, lint rule, pod configuration check and
/// alert case counts as a test.
pub(crate) fn run() -> Result<Count> {
    let folder = run::target().join("k8s");
    example(&folder)?;
    let files: Vec<PathBuf> = APPLIED.iter().map(|name| render(name, &folder)).collect::<Result<_>>()?;
    let samples = samples()?;
    for version in VERSIONS {
        println!("validating against Kubernetes {version}");
        let mut validate = run::command(install::python()?.with_file_name("kubernetes-validate"));
        run::check(
            validate.args(["--quiet", "--strict", "--kubernetes-version", version]).args(files.iter().chain(&samples)),
        )?;
    }
    let metrics = std::fs::read_to_string(run::root().join("docs/reference/metrics.md"))?;
    let rendered: Vec<Vec<Value>> = files.iter().map(|file| objects(file)).collect::<Result<_>>()?;
    let paths = pod::served_paths(rendered.iter().flat_map(|objects| lint::probe_paths(objects)).collect())?;
    let mut findings = 0;
    let mut check_objects = |name: &str, objects: &[Value]| {
        for finding in lint::check(objects, env!("CARGO_PKG_VERSION"), &metrics, &paths) {
            println!("{name}: {finding}");
            findings += 1;
        }
    };
    for (name, objects) in APPLIED.iter().zip(&rendered) {
        check_objects(name, objects);
        pod::starts(objects, &folder.join("pod")).with_context(|| format!("a pod of {name} would not start"))?;
    }
    // The sample ingress manifests refer to objects of the base kustomization, so they are checked together with it.
    let beside = samples.iter().map(|file| objects(file)).chain(rendered.into_iter().take(1).map(Ok));
    check_objects("samples", &beside.collect::<Result<Vec<_>>>()?.concat());
    if findings > 0 {
        bail!("{findings} findings in the rendered manifests");
    }
    let alerts = alerts::check(&folder, &metrics)?;
    let checks = APPLIED.len() * (VERSIONS.len() + lint::RULE_COUNT + 1) + samples.len() * VERSIONS.len();
    Ok(Count::passed(checks + alerts))
}

/// Recreates the layout from the Kubernetes guide: a checkout of this repository next to a folder with the user's
/// files.
fn example(folder: &Path) -> Result<()> {
    let (checkout, own) = (folder.join("starling"), folder.join("example"));
    std::fs::create_dir_all(&own)?;
    // Replace an existing link: it may point to another clone that shares the target folder.
    if checkout.is_symlink() {
        std::fs::remove_file(&checkout)?;
    }
    std::os::unix::fs::symlink(run::root(), checkout)?;
    docs::write_files(&std::fs::read_to_string(run::root().join(PAGE))?, &own)?;
    std::fs::copy(run::root().join("k8s/overlays/production/starling.toml"), own.join("starling.toml"))?;
    Ok(())
}

/// Renders the kustomization `name` into a YAML file in `folder`, and returns the file's path.
fn render(name: &str, folder: &Path) -> Result<PathBuf> {
    let file = folder.join(format!("{}.yaml", name.replace('/', "-")));
    kustomize(&folder.join(name), &file)?;
    Ok(file)
}

fn kustomize(from: &Path, to: &Path) -> Result<()> {
    let yaml = run::output(run::command(install::kubectl()?).arg("kustomize").arg(from))?;
    Ok(std::fs::write(to, yaml)?)
}

/// The elements of a JSON array; empty for any other value.
fn array(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The sample ingress manifests, one file per product.
fn samples() -> Result<Vec<PathBuf>> {
    let files = std::fs::read_dir(run::root().join("k8s/samples"))?;
    files.map(|file| Ok(file?.path())).collect()
}

/// The documents of a YAML file, parsed by the same Python library that the schema validator uses.
fn objects(file: &Path) -> Result<Vec<Value>> {
    let to_json = "import json, sys, yaml; json.dump(list(yaml.safe_load_all(open(sys.argv[1]))), sys.stdout)";
    let json = run::output(run::command(install::python()?).args(["-c", to_json]).arg(file))?;
    serde_json::from_str(&json).with_context(|| format!("cannot read {}", file.display()))
}

//! Renders the chart with Helm and the kustomizations with kubectl, and parses the output.

use crate::{docs, install, run};
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) const CHART: &str = "k8s/chart";
/// The pages whose example files are rendered.
const PAGES: [&str; 2] = ["docs/how-to/kubernetes.md", "docs/reference/kubernetes.md"];

/// `helm template` for the chart, with arguments that are separated by spaces. It contacts no cluster.
pub(super) fn template(release: &str, arguments: &str) -> Result<Command> {
    let mut helm = run::command(install::helm()?);
    helm.args(["template", release, CHART, "--kube-version", super::VERSIONS[0]]).args(arguments.split_whitespace());
    Ok(helm)
}

/// A folder with the layout of the Kubernetes guide: the user's folders beside a checkout named `starling`.
pub(super) struct Renderer {
    folder: PathBuf,
}

impl Renderer {
    pub(super) fn new(folder: &Path) -> Result<Renderer> {
        // This removes the link to the checkout without following it.
        run::empty_folder(folder)?;
        std::os::unix::fs::symlink(run::root(), folder.join("starling"))?;
        Ok(Renderer { folder: folder.to_owned() })
    }

    /// The objects of a kustomization below `k8s`.
    pub(super) fn kustomization(&self, name: &str) -> Result<Vec<Value>> {
        self.kustomize(&run::root().join("k8s").join(name))
    }

    /// The objects of a user's overlay of `base`, which has these fields.
    pub(super) fn overlay(&self, name: &str, base: &str, mut fields: Value) -> Result<Vec<Value>> {
        let own = self.folder.join(name);
        std::fs::create_dir_all(&own)?;
        fields["resources"] = json!([format!("../starling/k8s/{base}")]);
        fields["namespace"] = json!("chat");
        std::fs::write(own.join("kustomization.yaml"), fields.to_string())?;
        self.kustomize(&own)
    }

    /// The objects of a Helm release, including its hooks.
    pub(super) fn release(&self, release: &str, arguments: &str) -> Result<Vec<Value>> {
        self.parse_output(&mut template(release, arguments)?)
    }

    /// The objects of the guide's kustomization, and those of its values without and with workers.
    pub(super) fn guide(&self) -> Result<[Vec<Value>; 3]> {
        let own = self.folder.join("guide");
        std::fs::create_dir_all(&own)?;
        for page in PAGES {
            docs::write_files(&std::fs::read_to_string(run::root().join(page))?, &own)?;
        }
        std::fs::copy(run::root().join("k8s/overlays/production/starling.toml"), own.join("starling.toml"))?;
        let mut helm = template("starling", "-f k8s/chart/values-production.yaml")?;
        let mut add = |values: &str| self.parse_output(helm.arg("-f").arg(own.join(values)));
        Ok([self.kustomize(&own)?, add("values.yaml")?, add("workers.yaml")?])
    }

    /// A file of the guide, which [`Renderer::guide`] has written.
    pub(super) fn guide_file(&self, name: &str) -> PathBuf {
        self.folder.join("guide").join(name)
    }

    fn kustomize(&self, folder: &Path) -> Result<Vec<Value>> {
        self.parse_output(run::command(install::kubectl()?).arg("kustomize").arg(folder))
    }

    pub(super) fn parse_output(&self, command: &mut Command) -> Result<Vec<Value>> {
        let file = self.folder.join("output.yaml");
        std::fs::write(&file, run::output(command)?)?;
        objects(&[file])
    }
}

/// The objects of the sample ingress manifests.
pub(super) fn samples() -> Result<Vec<Value>> {
    objects(&run::list(&run::root().join("k8s/samples"))?)
}

/// The documents of YAML files, parsed by the same Python library that the schema validator uses.
pub(super) fn objects(files: &[PathBuf]) -> Result<Vec<Value>> {
    let to_json = "import json, sys, yaml\n\
                   loader = getattr(yaml, 'CSafeLoader', yaml.SafeLoader)\n\
                   json.dump([o for f in sys.argv[1:] for o in yaml.load_all(open(f), loader) if o], sys.stdout)";
    let json = run::output(run::command(install::python()?).args(["-c", to_json]).args(files))?;
    serde_json::from_str(&json).with_context(|| format!("cannot read {files:?}"))
}

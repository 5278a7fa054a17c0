//! The image of the application that the trials run as workers: this machine's Node.js, socket.io, the worker package
//! and `tests/k8s/application.mjs`.

use crate::archive::{self, Owner};
use crate::image::{self, Libraries};
use crate::{install, run};
use anyhow::Result;
use serde::Deserialize;
use serde_json::json;
use std::path::{Path, PathBuf};

pub(super) const NAME: &str = "application:1";
/// socket.io and its dependencies, which include those of the worker package.
const PACKAGES: &str = r#"[name="socket.io"], [name="socket.io"] *"#;

/// An item of the output of `npm query`.
#[derive(Deserialize)]
struct Package {
    location: PathBuf,
}

/// Writes the image to `file`.
pub(super) fn write(file: &Path) -> Result<()> {
    let (worker, work) = (install::worker_js()?, tempfile::tempdir()?);
    let (root, layer) = (work.path().join("root"), work.path().join("layer.tar"));
    let node = PathBuf::from(run::output(run::command("node").args(["--print", "process.execPath"]))?.trim());
    archive::copy(&node, &root, "node")?;
    Libraries::of(&node)?.copy_to(&root)?;
    archive::copy(&install::tests().join("k8s/application.mjs"), &root, "application.mjs")?;
    run::check(archive::append(&layer, &root, Owner::ROOT).arg("."))?;

    let packages = run::output(run::command("npm").args(["query", PACKAGES]).current_dir(&worker))?;
    let folders = serde_json::from_str::<Vec<Package>>(&packages)?.into_iter().map(|package| package.location);
    run::check(archive::append(&layer, &worker, Owner::ROOT).arg("--hard-dereference").args(folders))?;
    let own = ["--transform=s,^,node_modules/starling-worker/,", "package.json", "dist"];
    run::check(archive::append(&layer, &worker, Owner::ROOT).args(own))?;
    image::pack(&layer, &json!({ "Entrypoint": ["/node", "/application.mjs"] }), &[NAME], file)
}

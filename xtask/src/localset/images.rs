//! Builds the images for localset from the Dockerfile with buildah, and unpacks them so that pods can run from them.
//!
//! Invariants: all files are below one folder, regardless of the machine's container configuration; `images.json`
//! records each image's location and source, so an unchanged image is not rebuilt; images of a running cluster are not
//! removed.

use crate::{image, run};
use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The image store in localset's directory.
pub(super) struct Images {
    dir: PathBuf,
    /// The content of `images.json`: the images by name.
    known: Value,
}

impl Images {
    /// Opens the store in localset's directory.
    pub(super) fn open(dir: &Path) -> Result<Images> {
        let text = std::fs::read(dir.join("images.json")).ok();
        let known = text.map_or(Ok(json!({})), |text| serde_json::from_slice(&text)).context("images.json")?;
        Ok(Images { dir: dir.to_owned(), known })
    }

    /// Builds an image of this server binary, unless it exists, and tags it with each of `names`.
    pub(super) fn build(mut self, server: &Path, names: &[&str]) -> Result<()> {
        let meta = server.metadata()?;
        let made_of = json!([server, meta.len(), format!("{:?}", meta.modified()?)]);
        if names.iter().all(|name| self.known[name]["made_of"] == made_of) {
            return Ok(());
        }
        if !self.dir.join("localset.sock").exists() {
            // No cluster is running, so the old images can be removed.
            run::output(&mut self.buildah(&["rm", "--all"]))?;
            run::output(&mut self.buildah(&["rmi", "--all", "--force"]))?;
            self.known = json!({});
        }
        let context = self.dir.join("context");
        image::lay_out(server, &context.join("target/image"))?;
        std::fs::copy(run::root().join("Dockerfile"), context.join("Dockerfile"))?;
        let mut build = self.buildah(&["build", "--quiet"]);
        for name in names {
            build.args(["--tag", name]);
        }
        let id = run::output(build.arg(&context))?;
        let inspected = run::output(&mut self.buildah(&["inspect", "--type", "image", id.trim()]))?;
        let config = serde_json::from_str::<Value>(&inspected)?["OCIv1"]["config"].take();
        let container = run::output(&mut self.buildah(&["from", "--pull-never", id.trim()]))?;
        let root = run::output(&mut self.buildah(&["mount", container.trim()]))?.trim().to_owned();
        let is_static = image::is_static(&std::fs::read(server)?);
        if !is_static {
            bring_libraries(server, Path::new(&root))?;
        }
        let image =
            json!({"root": root, "config": config, "bytes": meta.len(), "is_static": is_static, "made_of": made_of});
        for name in names {
            self.known[name] = image.clone();
        }
        Ok(std::fs::write(self.dir.join("images.json"), serde_json::to_vec(&self.known)?)?)
    }

    fn buildah(&self, arguments: &[&str]) -> Command {
        let store = self.dir.join("images");
        let mut buildah = run::command("buildah");
        buildah.arg("--root").arg(store.join("root")).arg("--runroot").arg(store.join("run"));
        buildah.args(["--storage-driver", "vfs"]).args(arguments).env("BUILDAH_ISOLATION", "chroot");
        buildah
    }
}

/// Copies the dynamic loader and the shared libraries into the image, because a debug build is not static.
fn bring_libraries(server: &Path, root: &Path) -> Result<()> {
    let list = run::output(run::command("ldd").arg(server))?;
    let files: Vec<&str> = list.split_whitespace().filter(|word| word.starts_with('/')).collect();
    if files.is_empty() {
        bail!("`ldd` names no library of {}", server.display());
    }
    for file in files {
        let to = root.join(file.trim_start_matches('/'));
        std::fs::create_dir_all(to.parent().context("a library without a folder")?)?;
        std::fs::copy(file, to)?;
    }
    Ok(())
}

//! The folder `lib/starling`, with the worker packages that the server loads into an application that has none. The
//! image, the archives and `cargo xtask install` all contain it.
//!
//! Invariants: its dependencies are those of the lock file; it has neither socket.io nor python-socketio, because the
//! application brings its own.

use crate::{archive, install, run};
use anyhow::{Context, Result};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// Its place, from the server's folder or the one above.
pub(crate) const FOLDER: &str = "lib/starling";

#[derive(Deserialize)]
struct Manifest {
    dependencies: BTreeMap<String, String>,
}

/// An item of the output of `npm query`.
#[derive(Deserialize)]
struct Package {
    location: PathBuf,
}

/// Writes its contents, with the tree's build of the Node.js package.
pub(crate) fn of_tree() -> Result<TempDir> {
    let (source, packed) = (install::worker_js()?, tempfile::tempdir()?);
    let mut pack = run::command("npm");
    pack.args(["pack", "--ignore-scripts", "--loglevel=warn", "--pack-destination"]).arg(packed.path());
    run::check(pack.current_dir(source))?;
    with_package(run::list(packed.path())?.first().context("npm has packed nothing")?)
}

/// Writes its contents, with this archive of the Node.js package.
pub(crate) fn with_package(packed: &Path) -> Result<TempDir> {
    let bundle = tempfile::tempdir()?;
    let folder = bundle.path();
    // An application that imports the package copies this archive. Its name has no version, so that pages can name it.
    archive::copy(packed, folder, "starling-worker.tgz")?;
    let package = folder.join("node_modules/starling-worker");
    fs::create_dir_all(&package)?;
    run::check(run::command("tar").args(["--strip-components=1", "-xzf"]).arg(packed).current_dir(&package))?;
    let manifest: Manifest = serde_json::from_slice(&fs::read(package.join("package.json"))?)?;
    manifest.dependencies.keys().try_for_each(|name| copy_npm_package(name, folder))?;

    let python = run::root().join("worker/python");
    archive::copy_folder(&python.join("src/starling_worker"), &folder.join("python/starling_worker"))?;
    archive::copy(&python.join("sitecustomize.py"), folder, "python/sitecustomize.py")?;
    Ok(bundle)
}

/// Copies a package that is installed in `worker/js`, and its dependencies, into `node_modules` of `folder`.
pub(crate) fn copy_npm_package(name: &str, folder: &Path) -> Result<()> {
    let (worker, query) = (run::root().join("worker/js"), format!(r#"[name="{name}"], [name="{name}"] *"#));
    let found = run::output(run::command("npm").args(["query", &query]).current_dir(&worker))?;
    for Package { location } in serde_json::from_str::<Vec<Package>>(&found)? {
        archive::copy_folder(&worker.join(&location), &folder.join(&location))?;
    }
    Ok(())
}

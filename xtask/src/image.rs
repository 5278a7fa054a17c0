//! `cargo xtask image`: the container image, both as the folder that the Dockerfile copies and as a tar file.
//!
//! Invariants: both forms have the same files and settings, because the tar is made by following the Dockerfile; the
//! tar needs no image builder, and the same inputs give the same bytes.

mod dockerfile;
mod libraries;

pub(crate) use libraries::Libraries;

use crate::archive::{self, Owner};
use crate::{bundle, notices, run};
use anyhow::{Context, Result, bail, ensure};
use dockerfile::{CopyStep, Dockerfile};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The name by which the manifests and the compose file refer to the image.
pub(crate) const NAME: &str = concat!("starling:", env!("CARGO_PKG_VERSION"));
/// The folder of the build context from which the Dockerfile copies.
const FOLDER: &str = "target/image";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Use this `starling` instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// Writes `target/image` and `target/image.tar`. Every failure is an error, so the result is never `Ok(false)`.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let binary = match &options.binary {
        Some(binary) => std::path::absolute(binary)?,
        None => build()?,
    };
    // The Dockerfile expects this path in the tree, regardless of `CARGO_TARGET_DIR`.
    lay_out(&binary, bundle::of_tree()?.path(), &run::root().join(FOLDER))?;
    follow_dockerfile(&run::root(), &[NAME], &run::root().join("target/image.tar"))?;
    if let Err(reason) = Libraries::of(&binary)?.check_publishable() {
        eprintln!("warning: do not publish this image: {reason}");
    }
    println!("The image is ready. Run one of:\n  docker load -i target/image.tar\n  docker build -t {NAME} .");
    Ok(true)
}

/// Builds the shipped server and returns its path.
pub(crate) fn build() -> Result<PathBuf> {
    Ok(run::build_dist()?.join("starling"))
}

/// Writes the image of this server binary to `file`, in the format of `docker save`. `packages` is the folder of
/// [`bundle`]. Each name needs a tag.
pub(crate) fn write(binary: &Path, packages: &Path, names: &[&str], file: &Path) -> Result<()> {
    let context = tempfile::tempdir()?;
    lay_out(&std::path::absolute(binary)?, packages, &context.path().join(FOLDER))?;
    follow_dockerfile(context.path(), names, file)
}

/// Creates the folder that the Dockerfile copies, with this binary.
fn lay_out(binary: &Path, packages: &Path, folder: &Path) -> Result<()> {
    run::empty_folder(folder)?;
    // Add a file, because some image builders do not copy an empty folder.
    archive::put(folder, "data/.keep", "")?;
    let root = folder.join("root");
    archive::copy(binary, &root, "starling")?;
    archive::copy_folder(packages, &root.join(bundle::FOLDER))?;
    let libraries = Libraries::of(binary)?;
    libraries.copy_to(&root)?;
    archive::put(&root, "NOTICES", format!("{}\n{}", libraries.notice(), notices::of(&["node"])?))?;
    // The parents of the data directory. An image builder would give missing ones to the directory's owner.
    std::fs::create_dir_all(root.join("var/lib"))?;
    run::check(run::command("chmod").args(["-R", archive::MODE]).arg(folder))
}

/// Does what `docker build` and `docker save` would do with this build context.
fn follow_dockerfile(context: &Path, names: &[&str], file: &Path) -> Result<()> {
    let text = std::fs::read_to_string(run::root().join("Dockerfile")).context("cannot read the Dockerfile")?;
    let Dockerfile { copies, settings } = Dockerfile::parse(&text)?;
    let work = tempfile::tempdir()?;
    let layer = work.path().join("layer.tar");
    for CopyStep { from, to, owner } in copies {
        let rename = format!("--transform=s,^\\.,.{},", to.trim_end_matches('/'));
        run::check(archive::append(&layer, &context.join(from), owner).args([&rename, "."]))?;
    }
    pack(&layer, &settings, names, file)
}

/// Writes an image of one layer to `file`. `settings` is the `config` object of the OCI image configuration.
pub(crate) fn pack(layer: &Path, settings: &Value, names: &[&str], file: &Path) -> Result<()> {
    for name in names {
        ensure!(name.rsplit('/').next().is_some_and(|last| last.contains(':')), "the image name {name} has no tag");
    }
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => bail!("images for {other} are not supported"),
    };
    let config = json!({
        "architecture": architecture,
        "os": "linux",
        "created": "1970-01-01T00:00:00Z",
        "config": settings,
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", archive::sha256(layer)?)]},
    });
    let manifest = json!([{"Config": "config.json", "RepoTags": names, "Layers": ["layer.tar"]}]);
    let work = tempfile::tempdir()?;
    archive::copy(layer, work.path(), "layer.tar")?;
    archive::put(work.path(), "config.json", config.to_string())?;
    archive::put(work.path(), "manifest.json", manifest.to_string())?;
    // Truncate an older image, to which tar would append.
    std::fs::write(file, "").with_context(|| format!("cannot write {}", file.display()))?;
    let mut tar = archive::append(&std::path::absolute(file)?, work.path(), Owner::ROOT);
    run::check(tar.args(["manifest.json", "config.json", "layer.tar"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes the image of a small dynamically linked program, and unpacks the outer tar into `folder`.
    fn unpacked(folder: &Path) {
        let file = folder.join("image.tar");
        std::fs::write(&file, "an older image").unwrap();
        archive::put(folder, "packages/python/sitecustomize.py", "").unwrap();
        write(&run::which(&["echo"]).unwrap(), &folder.join("packages"), &["a:1", "localhost:5000/b:2"], &file)
            .unwrap();
        run::check(run::command("tar").args(["-xf", "image.tar"]).current_dir(folder)).unwrap();
    }

    #[test]
    fn the_image_has_the_settings_of_the_dockerfile_and_everything_that_its_program_needs() {
        let work = tempfile::tempdir().unwrap();
        let folder = work.path();
        unpacked(folder);
        let read = |name: &str| serde_json::from_slice::<Value>(&std::fs::read(folder.join(name)).unwrap()).unwrap();
        assert_eq!(read("manifest.json")[0]["RepoTags"], json!(["a:1", "localhost:5000/b:2"]));
        let digest = format!("sha256:{}", archive::sha256(&folder.join("layer.tar")).unwrap());
        assert_eq!(read("config.json")["rootfs"]["diff_ids"], json!([digest]));
        let settings = json!({
            "User": "10001:10001", "Entrypoint": ["/starling"], "Cmd": ["serve"], "StopSignal": "SIGTERM",
            "Volumes": {"/var/lib/starling": {}}, "ExposedPorts": {"3000/tcp": {}, "3001/tcp": {}, "3002/udp": {}},
        });
        assert_eq!(read("config.json")["config"], settings);

        let listing = run::output(run::command("tar").args(["-xvvf", "layer.tar"]).current_dir(folder)).unwrap();
        let has = |start: &str, end: &str| listing.lines().any(|line| line.starts_with(start) && line.ends_with(end));
        assert!(has("drwxr-xr-x 10001/10001", " ./var/lib/starling/"), "{listing}");
        assert!(has("-rwxr-xr-x 0/0", " ./starling") && has("drwxr-xr-x 0/0", " ./var/lib/"), "{listing}");
        assert!(has("-rwxr-xr-x 0/0", "/libc.so.6") && listing.contains("/ld-linux"), "{listing}");
        assert!(has("-rw-r--r-- 0/0", " ./lib/starling/python/sitecustomize.py"), "{listing}");
        let notices = std::fs::read_to_string(folder.join("NOTICES")).unwrap();
        if run::which(&["dpkg-query"]).is_some() {
            assert!(notices.contains("apt-get source --download-only glibc=2."), "{notices}");
            assert!(has("-rw-r--r--", "/libc6/copyright") && has("-rw-r--r--", "/LGPL-2.1"), "{listing}");
        } else {
            assert!(notices.contains("licence and source: unknown"), "{notices}");
        }
    }

    #[test]
    fn a_name_without_a_tag_is_an_error() {
        let error = pack(Path::new("layer.tar"), &json!({}), &["localhost:5000/a"], Path::new("a.tar")).unwrap_err();
        assert_eq!(error.to_string(), "the image name localhost:5000/a has no tag");
    }
}

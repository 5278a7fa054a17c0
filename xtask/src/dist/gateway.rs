//! Packs `starling-gateway`, the npm packages and the wheels that contain the server, and tests their installation.
//!
//! Invariant: each depends on exactly its own version of `starling-worker`, and runs no script when it is installed.

use super::packages::{build_wheel, licence, stage};
use super::{compress, programs::Programs};
use crate::run::{self, Finished};
use crate::{archive, install, notices};
use anyhow::Result;
use serde_json::{Value, json};
use std::path::Path;

const NAME: &str = "starling-gateway";
const VERSION: &str = env!("CARGO_PKG_VERSION");
const README: &str = include_str!("../../../packaging/README.md");
const FROM_SOURCE: &str = include_str!("../../../packaging/from-source.txt");

/// Writes the packages for these programs into `out`.
pub(super) fn write(builds: &[Programs], out: &Path) -> Result<()> {
    let notices = notices::of(&["node"])?;
    npm_command(builds, out)?;
    for programs in builds {
        npm_server(programs, &notices, out)?;
        let platforms = wheel_platforms(programs.architecture().name, programs.glibc());
        wheel(&platforms, out, |folder| {
            archive::put(folder, "NOTICES", &notices)?;
            archive::copy(&programs.server(), folder, "starling")
        })?;
    }
    // pip takes this wheel only if no other one fits.
    let message = format!("starling: {NAME} has no server for this platform.\n{FROM_SOURCE}");
    let script = format!("#!python\nraise SystemExit({})\n", json!(message.trim_end()));
    wheel("any", out, |folder| {
        archive::put(folder, "starling", script)?;
        run::check(run::command("chmod").arg("+x").arg(folder.join("starling")))
    })
}

/// Installs the packages of the folder `packed` as a user does, and runs an application with each.
pub(super) fn test(packed: &Path) -> Result<Finished> {
    install::npm()?;
    install::npm_of(&run::root().join("worker/js"))?;
    let mut node = run::command("node");
    node.args(["--test", "--test-reporter=spec", "tests/install/install.test.mjs"]).env("PACKAGES", packed);
    run::tee(node.env("WORKER_PYTHON", install::worker_python()?))
}

/// The package with the command. npm installs only that optional dependency which fits the machine.
fn npm_command(builds: &[Programs], out: &Path) -> Result<()> {
    let work = tempfile::tempdir()?;
    let folder = work.path().join("package");
    stage("packaging/npm", &folder)?;
    let mut manifest: Value = serde_json::from_slice(&std::fs::read(folder.join("package.json"))?)?;
    manifest["version"] = json!(VERSION);
    manifest["dependencies"] = json!({"starling-worker": VERSION});
    manifest["optionalDependencies"] = builds.iter().map(|programs| (npm_server_name(programs), VERSION)).collect();
    archive::put(&folder, "package.json", format!("{manifest:#}\n"))?;
    archive::put(&folder, "README.md", README)?;
    archive::put(&folder, "from-source.txt", FROM_SOURCE)?;
    compress(work.path(), "package", &out.join(format!("{NAME}-{VERSION}.tgz")))
}

fn npm_server(programs: &Programs, notices: &str, out: &Path) -> Result<()> {
    let (work, name, cpu) = (tempfile::tempdir()?, npm_server_name(programs), programs.architecture().npm);
    let folder = work.path().join("package");
    let mut manifest = json!({
        "name": name,
        "version": VERSION,
        "description": format!("The server of {NAME} for Linux on {cpu}."),
        "license": "MIT OR Apache-2.0",
        "os": ["linux"],
        "cpu": [cpu],
        // Yarn would keep the program in a zip file.
        "preferUnplugged": true,
    });
    if programs.glibc().is_some() {
        manifest["libc"] = json!(["glibc"]);
    }
    archive::put(&folder, "package.json", format!("{manifest:#}\n"))?;
    archive::put(&folder, "LICENSE", licence()?)?;
    archive::put(&folder, "NOTICES", notices)?;
    archive::copy(&programs.server(), &folder, "bin/starling")?;
    compress(work.path(), "package", &out.join(format!("{name}-{VERSION}.tgz")))
}

fn npm_server_name(programs: &Programs) -> String {
    format!("{NAME}-linux-{}", programs.architecture().npm)
}

/// Builds a wheel that installs the file `starling`, which `add_command` writes into the given folder.
fn wheel(platforms: &str, out: &Path, add_command: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let work = tempfile::tempdir()?;
    let folder = work.path();
    stage("packaging/python", folder)?;
    let project = std::fs::read_to_string(folder.join("pyproject.toml"))?;
    archive::put(folder, "pyproject.toml", project.replace("0.0.0", VERSION))?;
    archive::put(folder, "README.md", README)?;
    add_command(folder)?;
    run::check(build_wheel(folder, out)?.env("WHEEL_PLATFORMS", platforms))
}

/// A static program runs with any C library, so its wheel has the oldest tags that both architectures have.
fn wheel_platforms(architecture: &str, glibc: Option<(u32, u32)>) -> String {
    match glibc {
        Some((major, minor)) => format!("manylinux_{major}_{minor}_{architecture}"),
        None => format!("manylinux_2_17_{architecture}.musllinux_1_1_{architecture}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_static_program_is_offered_to_musl_systems() {
        assert_eq!(wheel_platforms("aarch64", None), "manylinux_2_17_aarch64.musllinux_1_1_aarch64");
        assert_eq!(wheel_platforms("x86_64", Some((2, 34))), "manylinux_2_34_x86_64");
    }
}

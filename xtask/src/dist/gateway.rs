//! Packs `starling-gateway`, the npm packages and the wheels that contain the server, and tests their installation.
//!
//! Invariant: each depends on exactly its own version of `starling-worker`, and runs no script when it is installed.

use super::compress;
use super::packages::{build_wheel, licence, stage};
use super::platform::{Platform, System};
use crate::{archive, install, notices, run};
use anyhow::Result;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const NAME: &str = "starling-gateway";
const VERSION: &str = env!("CARGO_PKG_VERSION");
const README: &str = include_str!("../../../packaging/README.md");
const FROM_SOURCE: &str = include_str!("../../../packaging/from-source.txt");
const WINDOWS: &str = include_str!("../../../packaging/windows.txt");
/// The ends of `pyproject.toml`. Without a server the command is an entry point, because Windows runs no other script.
const WITH_SERVER: &str = "shared-scripts = { starling = 'starling' }";
const WITH_LOADTEST: &str = "shared-scripts = { starling = 'starling', loadtest = 'loadtest' }";
const WITHOUT_SERVER: &str =
    "force-include = { unsupported = 'starling_gateway' }\n[project.scripts]\nstarling = 'starling_gateway:main'";

/// A `starling` program to pack. For Linux, the `loadtest` beside it is packed too.
pub(super) struct Server {
    file: PathBuf,
    platform: Platform,
}

impl Server {
    pub(super) fn new(file: PathBuf, platform: Platform) -> Server {
        Server { file, platform }
    }

    fn npm_name(&self) -> String {
        format!("{NAME}-{}-{}", self.platform.npm_os(), self.platform.architecture.npm)
    }

    fn has_loadtest(&self) -> bool {
        self.platform.npm_os() == "linux"
    }

    /// Copies the programs into `folder`. One that was downloaded from another machine may have lost its permissions.
    fn copy(&self, folder: &Path) -> Result<()> {
        let loadtest = self.has_loadtest().then(|| ("loadtest", self.file.with_file_name("loadtest")));
        for (name, file) in [("starling", self.file.clone())].into_iter().chain(loadtest) {
            archive::copy(&file, folder, name)?;
            std::fs::set_permissions(folder.join(name), PermissionsExt::from_mode(0o755))?;
        }
        Ok(())
    }
}

/// Writes the packages for these servers into `out`.
pub(super) fn write(servers: &[Server], out: &Path) -> Result<()> {
    npm_command(servers, out)?;
    for server in servers {
        let (crates, settings): (&[&str], _) =
            if server.has_loadtest() { (&["node", "loadtest"], WITH_LOADTEST) } else { (&["node"], WITH_SERVER) };
        let notices = notices::for_target(crates, &server.platform.rust_target())?;
        npm_server(server, &notices, out)?;
        wheel(&server.platform.wheel_tags(), settings, out, |folder| {
            archive::put(folder, "NOTICES", &notices)?;
            server.copy(folder)
        })?;
    }
    // pip takes this wheel only if no other one fits.
    wheel("any", WITHOUT_SERVER, out, |folder| add_help(&folder.join("unsupported")))
}

/// Adds what the command prints on a platform without a server.
fn add_help(folder: &Path) -> Result<()> {
    archive::put(folder, "from-source.txt", FROM_SOURCE)?;
    archive::put(folder, "windows.txt", WINDOWS)
}

/// The test that installs the packages of the folder `packed` as a user does, and runs an application with each.
pub(super) fn test(packed: &Path) -> Result<Command> {
    install::npm()?;
    install::npm_of(&run::root().join("worker/js"))?;
    let mut node = run::command("node");
    node.args(["--test", "--test-reporter=spec", "tests/install/install.test.mjs"]).env("PACKAGES", packed);
    node.env("WORKER_PYTHON", install::worker_python()?);
    Ok(node)
}

/// The package with the command. npm installs only that optional dependency which fits the machine.
fn npm_command(servers: &[Server], out: &Path) -> Result<()> {
    let work = tempfile::tempdir()?;
    let folder = work.path().join("package");
    stage("packaging/npm", &folder)?;
    let mut manifest: Value = serde_json::from_slice(&std::fs::read(folder.join("package.json"))?)?;
    manifest["version"] = json!(VERSION);
    manifest["dependencies"] = json!({"starling-worker": VERSION});
    manifest["optionalDependencies"] = servers.iter().map(|server| (server.npm_name(), VERSION)).collect();
    archive::put(&folder, "package.json", format!("{manifest:#}\n"))?;
    archive::put(&folder, "README.md", README)?;
    add_help(&folder)?;
    compress(work.path(), "package", &out.join(format!("{NAME}-{VERSION}.tgz")))
}

fn npm_server(server: &Server, notices: &str, out: &Path) -> Result<()> {
    let (work, name) = (tempfile::tempdir()?, server.npm_name());
    let (os, cpu) = (server.platform.npm_os(), server.platform.architecture.npm);
    let folder = work.path().join("package");
    let mut manifest = json!({
        "name": name,
        "version": VERSION,
        "description": format!("The server of {NAME} for {os} on {cpu}."),
        "license": "MIT OR Apache-2.0",
        "os": [os],
        "cpu": [cpu],
        // Yarn would keep the program in a zip file.
        "preferUnplugged": true,
    });
    if server.has_loadtest() {
        manifest["bin"] = json!({"loadtest": "bin/loadtest"});
    }
    if matches!(server.platform.system, System::Glibc(..)) {
        manifest["libc"] = json!(["glibc"]);
    }
    archive::put(&folder, "package.json", format!("{manifest:#}\n"))?;
    archive::put(&folder, "LICENSE", licence()?)?;
    archive::put(&folder, "NOTICES", notices)?;
    server.copy(&folder.join("bin"))?;
    compress(work.path(), "package", &out.join(format!("{name}-{VERSION}.tgz")))
}

/// Builds a wheel whose command `settings` describe, and `add_command` writes into the given folder.
fn wheel(platforms: &str, settings: &str, out: &Path, add_command: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let work = tempfile::tempdir()?;
    let folder = work.path();
    stage("packaging/python", folder)?;
    let project = std::fs::read_to_string(folder.join("pyproject.toml"))?;
    archive::put(folder, "pyproject.toml", project.replace("0.0.0", VERSION) + settings)?;
    archive::put(folder, "README.md", README)?;
    add_command(folder)?;
    run::check(build_wheel(folder, out)?.env("WHEEL_PLATFORMS", platforms))
}

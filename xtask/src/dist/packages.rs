//! Packs the client helper, the two worker packages and the Helm chart.
//!
//! Invariant: each is made from a copy of its tracked files and includes the licences, so no stale build output ships.

use super::{LICENCES, compress, copy_tracked};
use crate::{archive, install, run};
use anyhow::{Context, Result};
use std::path::Path;
use std::process::Command;

/// Writes all packages into `out`.
pub(super) fn write(out: &Path) -> Result<()> {
    npm("client", out)?;
    workers(out)?;
    chart(out)
}

/// Writes the worker packages for Node.js and Python into `out`.
pub(super) fn workers(out: &Path) -> Result<()> {
    npm("worker/js", out)?;
    let work = tempfile::tempdir()?;
    stage("worker/python", work.path())?;
    run::check(&mut build_wheel(work.path(), out)?)
}

fn npm(source: &str, out: &Path) -> Result<()> {
    let work = tempfile::tempdir()?;
    stage(source, work.path())?;
    let source = run::root().join(source);
    install::npm_of(&source)?;
    std::os::unix::fs::symlink(source.join("node_modules"), work.path().join("node_modules"))?;
    // The umask determines the permissions of the compiled files, which npm records.
    let pack = r#"umask 022 && npm pack --loglevel=warn --pack-destination "$0""#;
    run::check(run::command("sh").args(["-c", pack]).arg(out).current_dir(&work))
}

/// The command that builds the wheel of the project in `folder`.
pub(super) fn build_wheel(folder: &Path, out: &Path) -> Result<Command> {
    let mut build = run::command(install::worker_python()?);
    build.args(["-m", "build", "--wheel", "--no-isolation", "--outdir"]).arg(out).arg(folder);
    Ok(build)
}

/// Writes what `helm package` would, but with fixed file times.
fn chart(out: &Path) -> Result<()> {
    let work = tempfile::tempdir()?;
    let folder = work.path().join("starling");
    stage("k8s/chart", &folder)?;
    let chart = std::fs::read_to_string(folder.join("Chart.yaml"))?;
    let version = chart.lines().find_map(|line| line.strip_prefix("version: ")).context("the chart has no version")?;
    compress(work.path(), "starling", &out.join(format!("starling-{version}.tgz")))
}

/// Copies a package's sources into `folder`, and adds both licences as `LICENSE`, a name that every packer includes.
pub(super) fn stage(source: &str, folder: &Path) -> Result<()> {
    copy_tracked(&run::root().join(source), &["."], folder)?;
    archive::put(folder, "LICENSE", licence()?)?;
    // npm records the permissions of files.
    run::check(run::command("chmod").args(["-R", archive::MODE]).arg(folder))
}

/// Both licences as one text.
pub(super) fn licence() -> Result<String> {
    let mut text = "Licensed under either of the following licences, at your option.\n".to_owned();
    for licence in LICENCES {
        text += &format!("\n{}", std::fs::read_to_string(run::root().join(licence))?);
    }
    Ok(text)
}

//! Packs the npm packages, the Python wheel and the Helm chart.
//!
//! Invariant: each is made from a copy of its tracked files and includes the licences, so no stale build output ships.

use super::{LICENCES, compress, copy_tracked};
use crate::{archive, install, run};
use anyhow::{Context, Result};
use std::path::Path;

/// Writes all packages into `out`.
pub(super) fn write(out: &Path) -> Result<()> {
    npm("client", out)?;
    npm("worker/js", out)?;
    wheel(out)?;
    chart(out)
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

fn wheel(out: &Path) -> Result<()> {
    let work = tempfile::tempdir()?;
    stage("worker/python", work.path())?;
    let mut build = run::command(install::worker_python()?);
    run::check(build.args(["-m", "build", "--wheel", "--no-isolation", "--outdir"]).arg(out).arg(work.path()))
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
fn stage(source: &str, folder: &Path) -> Result<()> {
    copy_tracked(&run::root().join(source), &["."], folder)?;
    let mut text = "Licensed under either of the following licences, at your option.\n".to_owned();
    for licence in LICENCES {
        text += &format!("\n{}", std::fs::read_to_string(run::root().join(licence))?);
    }
    archive::put(folder, "LICENSE", text)?;
    // npm records the permissions of files.
    run::check(run::command("chmod").args(["-R", archive::MODE]).arg(folder))
}

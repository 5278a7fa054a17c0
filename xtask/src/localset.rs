//! `cargo xtask localset`: renders the manifests, builds the image, and runs both on this machine with the `localset`
//! crate.
//!
//! Invariant: only the output of `kubectl kustomize` and the image built from the Dockerfile are run.

mod images;

use crate::counts::Count;
use crate::{install, kube, run, steps};
use anyhow::{Context as _, Result};
use clap::Args;
use images::Images;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The folder of the kustomize overlays that only `localset trial` uses.
const TRIALS: &str = "k8s/localset/overlays";

/// Options of `cargo xtask localset`.
#[derive(Args)]
pub(crate) struct Options {
    /// The folder to render, as `kubectl apply -k` takes it.
    #[arg(short = 'k', long, value_name = "DIR", default_value = "k8s/overlays/local")]
    kustomize: PathBuf,
    /// The server in the image [default: what `cargo xtask image` builds for `trial`, else a debug build].
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Use debug builds for `trial` too. Their pauses are not representative.
    #[arg(long)]
    debug: bool,
    /// `up`, `scale`, `rollout`, `drain`, `kill`, `exec`, `partition`, `heal`, `status`, `down` or `trial`, and its
    /// options: see `up --help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
    localset: Vec<String>,
}

/// Renders and builds what the command needs, then runs `localset`.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let Some(mut localset) = prepare(options)? else { std::process::exit(run::EXIT_SKIPPED) };
    Ok(localset.args(&options.localset).status().context("cannot start localset")?.success())
}

/// Runs the short trial for `cargo xtask test`. On a machine that cannot run pods, it prints the reason and counts no
/// test.
pub(crate) fn short() -> Result<Count> {
    let localset = ["trial", "short"].map(str::to_owned).to_vec();
    let options = Options { kustomize: PathBuf::new(), binary: None, debug: true, localset };
    let passed = match prepare(&options)? {
        Some(mut localset) => localset.args(&options.localset).status().context("cannot start localset")?.success(),
        None => return Ok(Count::default()),
    };
    Ok(Count::of(u64::from(passed), u64::from(!passed)))
}

/// Prepares the files that the command needs and returns the `localset` command; `None` if this machine cannot run
/// pods.
fn prepare(options: &Options) -> Result<Option<Command>> {
    let verb = options.localset[0].as_str();
    let release = verb == "trial" && !options.debug;
    if release {
        run::check(&mut run::cargo(&["build", "--release", "--locked", "-p", "localset"]))?;
    } else {
        steps::build()?;
    }
    let program = run::target().join(if release { "release" } else { "debug" }).join("localset");
    if install::is_root() {
        install::localset_tools()?;
    }
    if run::command(&program).arg("check").status()?.code() == Some(run::EXIT_SKIPPED) {
        return Ok(None);
    }
    let dir = run::target().join("localset");
    std::fs::create_dir_all(&dir)?;
    let mut localset = run::command(program);
    localset.arg("--dir").arg(&dir);
    if ["up", "rollout"].contains(&verb) {
        let file = dir.join("objects.json");
        // A rollout keeps the rendered manifests and only rebuilds the image.
        if verb == "up" || !file.exists() {
            render(&run::root().join(&options.kustomize), &file)?;
        }
        let name = image(&serde_json::from_slice::<Vec<Value>>(&std::fs::read(file)?)?)?;
        Images::open(&dir)?.build(&server(options, release)?, &[&name])?;
    } else if verb == "trial" {
        install::npm()?;
        install::redis()?;
        localset.env("STARLING_E2E", install::e2e()).env("STARLING_PYTHON", install::python()?);
        let mut name = String::new();
        for overlay in std::fs::read_dir(run::root().join(TRIALS))? {
            let overlay = overlay?;
            let file = dir.join("overlays").join(overlay.file_name()).with_extension("json");
            name = image(&render(&overlay.path(), &file)?)?;
        }
        // The second tag names the same image and is the target of the rolling update.
        Images::open(&dir)?.build(&server(options, release)?, &[&name, &format!("{name}-next")])?;
    }
    Ok(Some(localset))
}

/// Renders a folder, writes the objects to `file` as JSON, and returns them.
fn render(folder: &Path, file: &Path) -> Result<Vec<Value>> {
    file.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    let objects = kube::rendered(folder, &file.with_extension("yaml"))?;
    std::fs::write(file, serde_json::to_vec(&objects)?)?;
    Ok(objects)
}

/// The image name of the pods.
fn image(objects: &[Value]) -> Result<String> {
    let mut images =
        objects.iter().filter_map(|object| object.pointer("/spec/template/spec/containers/0/image")?.as_str());
    images.next().map(str::to_owned).context("no container names an image")
}

/// The server binary for the image, built if necessary.
fn server(options: &Options, release: bool) -> Result<PathBuf> {
    if let Some(given) = &options.binary {
        return given.canonicalize().with_context(|| format!("cannot find {}", given.display()));
    }
    if release {
        return crate::image::build();
    }
    steps::build()?;
    Ok(steps::binaries().join("starling"))
}

//! `cargo xtask localset`: the rendered manifests, run on this machine (crate `localset`); this file renders, builds and starts it.
//!
//! Invariant: what runs is what `kubectl kustomize` renders and what the Dockerfile builds, nothing else.

mod images;

use crate::counts::Count;
use crate::{install, kube, run, steps};
use anyhow::{Context as _, Result};
use clap::Args;
use images::Images;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

/// What test runners take for "skipped"; handed on, so that nobody takes it for a pass or a failure.
const EXIT_SKIPPED: i32 = 77;
/// What the trials render, beside the overlays that people apply.
const TRIALS: &str = "k8s/localset/overlays";

/// What to run.
#[derive(Args)]
pub(crate) struct Options {
    /// The folder to render, as `kubectl apply -k` takes it.
    #[arg(short = 'k', long, value_name = "DIR", default_value = "k8s/overlays/local")]
    kustomize: PathBuf,
    /// The server in the image [default: what `cargo xtask image` builds for `trial`, else a debug build].
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Debug builds for `trial` too: they prove nothing about pauses.
    #[arg(long)]
    debug: bool,
    /// `up`, `scale`, `rollout`, `drain`, `kill`, `exec`, `partition`, `heal`, `status`, `down` or `trial`, and what they take: see
    /// `up --help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
    localset: Vec<String>,
}

/// Renders and builds where that is needed, then hands over.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let Some(mut localset) = prepare(options)? else { std::process::exit(EXIT_SKIPPED) };
    Ok(localset.args(&options.localset).status().context("cannot start localset")?.success())
}

/// The shortest trial, for `cargo xtask test`: nothing passed where the machine cannot run it, which is said.
pub(crate) fn short() -> Result<Count> {
    let localset = ["trial", "short"].map(str::to_owned).to_vec();
    let options = Options { kustomize: PathBuf::new(), binary: None, debug: true, localset };
    let passed = match prepare(&options)? {
        Some(mut localset) => localset.args(&options.localset).status().context("cannot start localset")?.success(),
        None => return Ok(Count::default()),
    };
    Ok(Count::of(u64::from(passed), u64::from(!passed)))
}

/// The program, with everything in its folder that the command needs; `None` where no pods can be run, which it says.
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
        install::name_spaces()?;
    }
    if run::command(&program).arg("check").status()?.code() == Some(EXIT_SKIPPED) {
        return Ok(None);
    }
    let dir = run::target().join("localset");
    std::fs::create_dir_all(&dir)?;
    let mut localset = run::command(program);
    localset.arg("--dir").arg(&dir);
    if ["up", "rollout"].contains(&verb) {
        let file = dir.join("objects.json");
        // A rollout keeps the manifests and takes the newest build.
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
        // The second is what a rolling update changes to: the same under another name.
        Images::open(&dir)?.build(&server(options, release)?, &[&name, &format!("{name}-next")])?;
    }
    Ok(Some(localset))
}

/// Writes what a folder renders to, and answers it.
fn render(folder: &Path, file: &Path) -> Result<Vec<Value>> {
    file.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    let objects = kube::rendered(folder, &file.with_extension("yaml"))?;
    std::fs::write(file, serde_json::to_vec(&objects)?)?;
    Ok(objects)
}

/// The image of the pods.
fn image(objects: &[Value]) -> Result<String> {
    let mut images =
        objects.iter().filter_map(|object| object.pointer("/spec/template/spec/containers/0/image")?.as_str());
    images.next().map(str::to_owned).context("no container names an image")
}

/// The program of the pods.
fn server(options: &Options, release: bool) -> Result<PathBuf> {
    if let Some(given) = &options.binary {
        return given.canonicalize().with_context(|| format!("there is no {}", given.display()));
    }
    if release {
        return crate::image::build();
    }
    steps::build()?;
    Ok(steps::binaries().join("starling"))
}

//! `cargo xtask k8s`: runs the trials of `tests/k8s` on a real Kubernetes, or starts a cluster for use by hand.
//! `cargo xtask k8s render` renders the kustomize files from the chart.
//!
//! Invariant: the only clusters ever contacted are the one that `--kubeconfig` names and the one that `own` starts.

mod application;
mod own;

use crate::{bundle, chaos, image, install, kube, released, run};
use anyhow::{Context as _, Result, ensure};
use application::Application;
use clap::{Args, Subcommand, ValueEnum};
use own::OwnCluster;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeSet;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf, absolute};
use std::process::Command;

/// A second name of the image, to which a rolling update can change.
const NEXT_IMAGE: &str = "starling:next";
const RELEASED_IMAGE: &str = "starling:released";

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Options {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    trials: Trials,
    #[command(flatten)]
    cluster: ClusterOptions,
    #[command(flatten, next_help_heading = "An existing cluster")]
    existing: Existing,
}

#[derive(Subcommand)]
enum Action {
    /// Render the kustomize files from the chart. This needs no cluster.
    Render,
    /// Start a one-node cluster that has Starling's image, and leave it running.
    Up(ClusterOptions),
    /// Run a command, or a shell, in the network of that cluster, with its kubeconfig, kubectl and helm.
    Exec {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
    /// Stop that cluster and delete its data.
    Down,
}

#[derive(Args)]
struct ClusterOptions {
    /// Put this server into the image instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Give pods and Services IPv6 addresses only.
    #[arg(long)]
    ipv6: bool,
}

#[derive(Args, Serialize)]
#[serde(rename_all = "camelCase")]
struct Trials {
    /// The trials to run [default: all].
    #[arg(value_name = "TRIAL")]
    names: Vec<String>,
    /// Print the trials and stop.
    #[arg(long)]
    list: bool,
    /// What to install.
    #[arg(long, value_enum, default_value_t = Source::Chart)]
    from: Source,
    /// Megabytes of history that are stored before the trials and read back after each.
    #[arg(long, value_name = "MB", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    history: u32,
    /// Number of subscribers. The trials with an application have a fixed load.
    #[arg(long, default_value_t = 1_500, value_parser = clap::value_parser!(u32).range(100..))]
    clients: u32,
    /// Messages a second, over all rooms.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Maximum p99 delivery pause of a room, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 3_000)]
    pause_max: u32,
    /// Use debug builds. Their pauses are not representative.
    #[arg(long)]
    debug: bool,
    /// The server of the released version, for the upgrade trials [default: built from the git history].
    #[arg(long, value_name = "FILE")]
    released_binary: Option<PathBuf>,
}

#[derive(Args)]
struct Existing {
    /// Use the current context of this file instead of starting a cluster.
    #[arg(long, value_name = "FILE", requires = "image", conflicts_with_all = ["binary", "ipv6", "released_binary"])]
    kubeconfig: Option<PathBuf>,
    /// The image under test, which that cluster must have or be able to pull.
    #[arg(long, value_name = "NAME:TAG", requires = "kubeconfig")]
    image: Option<String>,
    /// The image of the released version, for the upgrade trials.
    #[arg(long, value_name = "NAME:TAG", requires = "kubeconfig")]
    released_image: Option<String>,
    /// Where this machine reaches the cluster's node ports [default: the first node's internal address].
    #[arg(long, value_name = "IP", requires = "kubeconfig")]
    node_address: Option<std::net::IpAddr>,
}

#[derive(Clone, Copy, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
enum Source {
    /// The Helm chart.
    Chart,
    /// k8s/overlays/local.
    Local,
    /// k8s/overlays/production.
    Production,
}

/// Replaces this process with the program that does the work, so that it receives signals and can clean up.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let by_hand = OwnCluster::at(folder().join("cluster"));
    let mut program = match &options.action {
        Some(Action::Render) => return kube::generated::write().map(|()| true),
        Some(Action::Up(cluster)) => {
            by_hand.prepare()?;
            by_hand.add_image(&server(cluster, false)?, bundle::of_tree()?.path(), &[image::NAME, NEXT_IMAGE])?;
            by_hand.script("up", cluster.ipv6)?
        }
        Some(Action::Exec { command }) => {
            let mut script = by_hand.script("exec", false)?;
            script.args(command);
            script
        }
        Some(Action::Down) => by_hand.script("down", false)?,
        None => trials(options)?,
    };
    Err(program.exec()).with_context(|| format!("cannot start {}", program.get_program().display()))
}

/// Builds and installs what the trials need, and returns the command that runs them.
fn trials(Options { trials, cluster, existing, .. }: &Options) -> Result<Command> {
    install::npm()?;
    let main = install::tests().join("k8s/main.mjs");
    let mut node = Command::new("node");
    node.arg(&main);
    if trials.list {
        node.arg("list");
        return Ok(node);
    }
    // Reject a misspelt name before minutes of building.
    let selected = run::output(run::command("node").arg(&main).arg("select").args(&trials.names))?;
    let mut settings = json!({
        "trials": trials,
        "folder": folder().join("results"),
        "helm": install::helm()?,
        "releasedCommit": released::LATEST,
    });
    let mut program = if let Some(kubeconfig) = &existing.kubeconfig {
        ensure!(kubeconfig.is_file(), "cannot find {}", kubeconfig.display());
        settings["cluster"] = json!({
            "kubectl": install::kubectl()?,
            "kubeconfig": absolute(kubeconfig)?,
            "address": existing.node_address,
            "images": { "current": existing.image, "next": existing.image, "released": existing.released_image },
        });
        node
    } else {
        let own = OwnCluster::at(folder().join("trial-cluster"));
        own.prepare()?;
        install::redis()?;
        let server = server(cluster, trials.debug)?;
        add_images(&own, &server, trials, &selected)?;
        settings["cluster"] = json!({
            "own": true,
            "isStatic": image::Libraries::of(&server)?.is_empty(),
            "kubectl": "kubectl",
            "kubeconfig": own::KUBECONFIG,
            "images": {
                "current": image::NAME,
                "next": NEXT_IMAGE,
                "released": RELEASED_IMAGE,
                "application": Application::Worker.image(),
            },
        });
        let mut script = own.script("run", cluster.ipv6)?;
        script.arg("node").arg(&main);
        script
    };
    if selected.lines().any(|name| Application::of_trial(name).is_none()) {
        install::openssl()?;
        settings["chaos"] = json!(chaos::build(trials.debug)?);
        program.env("STARLING_E2E", install::tests()).env("STARLING_PYTHON", install::python()?);
    }
    program.arg("run").arg(settings.to_string());
    Ok(program)
}

/// Writes the images that the `selected` trials need, of which each line names one.
fn add_images(own: &OwnCluster, server: &Path, trials: &Trials, selected: &str) -> Result<()> {
    let packages = bundle::of_tree()?;
    own.add_image(server, packages.path(), &[image::NAME, NEXT_IMAGE])?;
    if selected.contains("upgrade") {
        let given = trials.released_binary.as_deref().map(existing_file);
        let released = given.unwrap_or_else(released::server)?;
        own.add_image(&released, packages.path(), &[RELEASED_IMAGE])?;
    }
    let applications: BTreeSet<Application> = selected.lines().filter_map(Application::of_trial).collect();
    applications.into_iter().try_for_each(|application| own.add_application(application, packages.path()))
}

/// The server for the image, built if necessary.
fn server(cluster: &ClusterOptions, debug: bool) -> Result<PathBuf> {
    match &cluster.binary {
        Some(given) => existing_file(given),
        None if debug => crate::binaries::build().map(|()| crate::binaries::folder().join("starling")),
        None => image::build(),
    }
}

fn existing_file(path: &Path) -> Result<PathBuf> {
    path.canonicalize().with_context(|| format!("cannot find {}", path.display()))
}

/// Where programs, clusters and results are kept.
fn folder() -> PathBuf {
    run::target().join("kubernetes")
}

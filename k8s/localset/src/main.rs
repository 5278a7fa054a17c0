//! `localset` runs the rendered manifests on one machine as Kubernetes would.
//!
//! Reading order:
//! - `api` and `objects` parse the manifests.
//! - `controller`, `services`, `plan` and `probe` implement the decisions of Kubernetes.
//! - `pod`, `container`, `sandbox`, `network`, `volumes`, `cgroups` and `dns` carry them out on this machine.
//! - `cluster` is the reconcile loop, and `command` and `daemon` control it.
//!
//! `cargo xtask localset` renders the manifests, builds the image and starts this program.
//!
//! Invariants: the manual lists the differences from Kubernetes; the exit code is 77 if this machine cannot run pods.

mod api;
mod autoscaler;
mod cgroups;
mod cluster;
mod command;
mod container;
mod controller;
mod daemon;
mod dns;
mod harness;
mod http;
mod journal;
mod network;
mod objects;
mod plan;
mod pod;
mod probe;
mod sandbox;
mod scaler;
mod secrets;
mod services;
mod trial;
mod volumes;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

use command::Request;
use harness::ClientLoad;
use trial::Trial;

/// The exit code that test runners interpret as "skipped".
const EXIT_SKIPPED: u8 = 77;

/// Runs rendered manifests on this machine.
#[derive(Parser)]
#[command(name = "localset")]
struct Cli {
    /// The directory for volumes, secrets and logs. It must contain `objects.json` and `images.json`.
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start the rendered manifests, or apply them to the running cluster as `kubectl apply` does.
    Up {
        /// Run this many pods instead of the number in the manifests.
        #[arg(long)]
        scale: Option<u32>,
        /// The loopback port to which clients connect.
        #[arg(long, default_value_t = 3000)]
        port: u16,
    },
    #[command(flatten)]
    Ask(Request),
    /// Perform operations on a cluster under client load, and check what the clients saw.
    Trial {
        /// The trials to run [default: all except `short`].
        names: Vec<Trial>,
        #[command(flatten)]
        crowd: ClientLoad,
    },
    /// Check whether this machine can run pods.
    #[command(hide = true)]
    Check,
    /// Run one trial inside its namespaces.
    #[command(hide = true)]
    Act {
        name: Trial,
        #[command(flatten)]
        crowd: ClientLoad,
    },
    /// Run the cluster daemon.
    #[command(hide = true)]
    Serve,
    /// Set up a pod's sandbox and execute its program.
    #[command(hide = true)]
    Sandbox { spec: PathBuf },
}

fn main() -> ExitCode {
    let Cli { dir, command } = Cli::parse();
    if !matches!(command, Command::Sandbox { .. } | Command::Serve | Command::Act { .. })
        && let Some(why) = network::unsupported_reason()
    {
        println!("SKIPPED: {why}; nothing was tested");
        return ExitCode::from(EXIT_SKIPPED);
    }
    match run(&dir, command) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("localset: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(dir: &Path, command: Command) -> Result<bool> {
    match command {
        // `main` has already checked the prerequisites.
        Command::Check => Ok(true),
        Command::Sandbox { spec } => sandbox::enter(&spec).map(|never| match never {}),
        Command::Serve => block_on(daemon::serve(dir)),
        Command::Act { name, crowd } => block_on(trial::run_inside(dir, name, crowd)),
        Command::Trial { names, crowd } => trial::run(&dir.canonicalize()?, &names, crowd),
        Command::Up { scale, port } => {
            let dir = dir.canonicalize()?;
            if !daemon::is_up(&dir) {
                daemon::start(&dir, port)?;
                println!("clients connect to http://127.0.0.1:{port}");
            }
            let objects = std::fs::read_to_string(dir.join("objects.json"))?;
            println!("{}", daemon::send(&dir, &Request::Apply { objects, replicas: scale })?);
            Ok(true)
        }
        Command::Ask(request) => {
            println!("{}", daemon::send(dir, &request)?);
            Ok(true)
        }
    }
}

/// Runs `work` on this thread until it completes or SIGINT or SIGTERM arrives. As PID 1 of its namespace, the process
/// would ignore these signals without handlers.
fn block_on(work: impl Future<Output = Result<()>>) -> Result<bool> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
        tokio::select! {
            done = work => done.map(|()| true),
            _ = tokio::signal::ctrl_c() => Ok(false),
            _ = terminate.recv() => Ok(false),
        }
    })
}

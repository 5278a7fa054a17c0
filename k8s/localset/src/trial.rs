//! `localset trial`: performs operations on the rendered manifests under client load, and checks what the clients saw.
//!
//! Invariants: every trial starts with empty volumes, in its own process and Linux namespaces; a timeout fails the
//! trial.

mod faults;
mod image;
mod scaling;
mod settings;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::ValueEnum;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::daemon;
use crate::harness::ClientLoad;

/// The timeout for events that normally take seconds.
const EVENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The trials, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Trial {
    /// A smoke test with few clients: scale from three pods to four and back.
    Short,
    /// Cold start of three and of five pods with empty volumes.
    Cold,
    /// Scale from three pods to five and back.
    Scale,
    /// Rolling update to another image.
    Roll,
    /// kill -9 of a pod's process.
    Kill,
    /// The kernel kills a pod's process at its memory limit.
    Memory,
    /// One pod is partitioned from the other two, then reconnected.
    Cut,
    /// Redis is stopped and restarted.
    Redis,
    /// The Secret with the certificate is changed.
    Certificate,
    /// The ConfigMap is edited, once with a valid value and once with an invalid one.
    Reload,
    /// A drain that does not fit into the grace period.
    Grace,
    /// The autoscaler follows a rising and falling number of clients.
    Hpa,
    /// The image's size, startup time and privileges.
    Image,
}

impl Trial {
    fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }
}

/// Runs these trials, or all except the short one. Returns true if each passed.
pub(crate) fn run(dir: &Path, names: &[Trial], load: ClientLoad) -> Result<bool> {
    let all = Trial::value_variants().iter().filter(|trial| **trial != Trial::Short);
    let chosen: Vec<Trial> = if names.is_empty() { all.copied().collect() } else { names.to_vec() };
    let mut failed = Vec::new();
    for trial in &chosen {
        println!("=== {}", trial.name());
        let mut inside = daemon::in_namespaces(dir, &["act", &trial.name()])?;
        inside.args([format!("--clients={}", load.clients), format!("--rate={}", load.rate)]);
        inside.arg(format!("--pause-max={}", load.pause_max));
        if !inside.status()?.success() {
            failed.push(trial.name());
        }
    }
    if !failed.is_empty() {
        println!("failed: {}", failed.join(", "));
    }
    println!("{} trials, {} passed", chosen.len(), chosen.len() - failed.len());
    Ok(failed.is_empty())
}

/// Runs one trial. This process must be in its own Linux namespaces.
pub(crate) async fn run_inside(dir: &Path, trial: Trial, load: ClientLoad) -> Result<()> {
    // Every client needs a file descriptor.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let passed = match trial {
        // The short trial runs with debug builds on a busy machine, so its load is small and its pause limit high.
        Trial::Short => {
            let few = ClientLoad { clients: load.clients.min(100), rate: load.rate.min(50), pause_max: 10_000, ..load };
            scaling::short(dir, few).await
        }
        Trial::Cold => scaling::cold(dir, load).await,
        Trial::Scale => scaling::scale(dir, load).await,
        Trial::Roll => scaling::roll(dir, load).await,
        Trial::Kill => faults::kill(dir, load).await,
        Trial::Memory => faults::memory(dir, load).await,
        Trial::Cut => faults::partition(dir, load).await,
        Trial::Redis => faults::redis(dir, load).await,
        Trial::Certificate => settings::certificate(dir, load).await,
        Trial::Reload => settings::reload(dir, load).await,
        Trial::Grace => settings::grace(dir, load).await,
        Trial::Hpa => scaling::hpa(dir, load).await,
        Trial::Image => image::run(dir, load).await,
    };
    if passed? { Ok(()) } else { bail!("a check failed") }
}

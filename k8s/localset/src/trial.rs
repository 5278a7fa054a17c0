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

use crate::arena::Crowd;
use crate::daemon;

/// The timeout for events that normally take seconds.
const WATCH: Duration = Duration::from_secs(30);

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
pub(crate) fn run(dir: &Path, names: &[Trial], crowd: Crowd) -> Result<bool> {
    let all = Trial::value_variants().iter().filter(|trial| **trial != Trial::Short);
    let chosen: Vec<Trial> = if names.is_empty() { all.copied().collect() } else { names.to_vec() };
    let mut failed = Vec::new();
    for trial in &chosen {
        println!("=== {}", trial.name());
        let mut inside = daemon::inside(dir, &["act", &trial.name()])?;
        inside.args([format!("--clients={}", crowd.clients), format!("--rate={}", crowd.rate)]);
        inside.arg(format!("--pause-max={}", crowd.pause_max));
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
pub(crate) async fn act(dir: &Path, trial: Trial, crowd: Crowd) -> Result<()> {
    // Every client needs a file descriptor.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let passed = match trial {
        // The short trial runs with debug builds on a busy machine, so its load is small and its pause limit high.
        Trial::Short => {
            let few = Crowd { clients: crowd.clients.min(100), rate: crowd.rate.min(50), pause_max: 10_000, ..crowd };
            scaling::short(dir, few).await
        }
        Trial::Cold => scaling::cold(dir, crowd).await,
        Trial::Scale => scaling::scale(dir, crowd).await,
        Trial::Roll => scaling::roll(dir, crowd).await,
        Trial::Kill => faults::kill(dir, crowd).await,
        Trial::Memory => faults::memory(dir, crowd).await,
        Trial::Cut => faults::cut(dir, crowd).await,
        Trial::Redis => faults::redis(dir, crowd).await,
        Trial::Certificate => settings::certificate(dir, crowd).await,
        Trial::Reload => settings::reload(dir, crowd).await,
        Trial::Grace => settings::grace(dir, crowd).await,
        Trial::Hpa => scaling::hpa(dir, crowd).await,
        Trial::Image => image::run(dir, crowd).await,
    };
    if passed? { Ok(()) } else { bail!("a check failed") }
}

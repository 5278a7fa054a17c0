//! `chaos operations` and `chaos upgrade`: stored history must survive operations, crashes and bad disks.
//!
//! `plan` chooses the steps, `trial` runs them on `nodes`, `publish` writes the `workload` and records acknowledgements
//! in the `ledger`, and `read` compares all history with the ledger. This file holds the command line.
//!
//! Invariants: the run ends at the first failure and then keeps the nodes' logs and data; the same arguments give the
//! same steps.

mod action;
mod api;
mod disk;
mod findings;
mod ledger;
mod nodes;
mod plan;
mod publish;
mod read;
mod stored;
mod throttle;
mod trial;
mod usage;
mod workload;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use bytesize::ByteSize;
use clap::Args;
use tokio::signal::unix::{SignalKind, signal};

use crate::cluster::Cluster;
use nodes::Nodes;
use plan::{Kind, Planner, Step};
pub(crate) use stored::StoredHistory;
use trial::Trial;
use workload::Workload;

/// The highest `store.history.size` that a node accepts. The initial history may use half of it; the rest is for
/// messages published during the steps.
const HISTORY_SIZE: usize = 100_000;

/// Options of both trials.
#[derive(Args)]
pub(crate) struct OperationsArgs {
    /// The `starling` binary under test.
    #[arg(long, value_name = "FILE")]
    binary: PathBuf,
    /// The directory for the nodes' data and logs. It is emptied first.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Seed of the random choices: the steps, their nodes and their pauses.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of random steps [default: one of each kind, after an upgrade 0].
    #[arg(long, conflicts_with = "kinds")]
    steps: Option<usize>,
    /// Draw the random steps only from the kinds `double-crash` to `delete`.
    #[arg(long, conflicts_with = "kinds")]
    faults: bool,
    /// Run these steps, separated by commas, instead of random ones.
    #[arg(long, value_delimiter = ',')]
    kinds: Vec<Kind>,
    /// Total size of the message bodies that are published before the first step, such as 200MB or 2GB.
    #[arg(long, default_value = "20MB")]
    history: ByteSize,
    /// Size of a message body in bytes.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=990_000))]
    message: u32,
    /// Number of rooms; each gets at least one message [default: 1000, or the number of messages if that is lower].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rooms: Option<u32>,
    /// Share of a core that each node may use after the fill, such as 0.25 [default: no limit].
    #[arg(long)]
    cpu: Option<f64>,
    /// `store.max_bytes` of each node [default: 1GiB plus eight times the history with its overhead].
    #[arg(long)]
    store: Option<ByteSize>,
    /// Read back after the last step only. A read opens a room's slot, which can hide faults of slots that are only on
    /// disk.
    #[arg(long)]
    read_at_end: bool,
    /// Seconds that a node may take to stop or to be ready, the cluster to be safe, and a read to succeed.
    #[arg(long, default_value_t = 300)]
    patience: u64,
}

/// Options of `chaos upgrade`.
#[derive(Args)]
pub(crate) struct UpgradeArgs {
    /// The `starling` binary that the cluster runs before the upgrade.
    #[arg(long, value_name = "FILE")]
    from: PathBuf,
    #[command(flatten)]
    trial: OperationsArgs,
}

/// `chaos operations`; true if every check passed.
pub(crate) async fn run(args: OperationsArgs) -> Result<bool> {
    let steps = args.plan(args.random_kinds().len())?;
    execute(&args, &args.binary, &steps).await
}

/// `chaos upgrade`; true if every check passed.
pub(crate) async fn upgrade(UpgradeArgs { from, trial: args }: UpgradeArgs) -> Result<bool> {
    ensure!(args.binary.is_file(), "cannot find {}", args.binary.display());
    let mut steps = plan::upgrade(&from, &args.binary);
    steps.extend(args.plan(0)?);
    execute(&args, &from, &steps).await
}

impl OperationsArgs {
    fn random_kinds(&self) -> &'static [Kind] {
        if self.faults { Kind::faults() } else { Kind::all() }
    }

    fn plan(&self, default_steps: usize) -> Result<Vec<Step>> {
        let planner = Planner::new(self.seed);
        if self.kinds.is_empty() {
            Ok(planner.random(self.random_kinds(), self.steps.unwrap_or(default_steps)))
        } else {
            planner.listed(&self.kinds)
        }
    }

    /// The nodes' configuration. No retention limit is reached during a run, so every acknowledged message must stay
    /// readable.
    fn configuration(&self, workload: &Workload) -> String {
        const OVERHEAD_PER_MESSAGE: u64 = 200;
        let stored = workload.fill_bytes() + workload.fill_messages() as u64 * OVERHEAD_PER_MESSAGE;
        let max_bytes = self.store.unwrap_or(ByteSize::gib(1) + ByteSize(8 * stored)).as_u64();
        format!(
            "auth.anonymous = true\n\
             drain.window = \"200ms\"\n\
             store.max_bytes = \"{max_bytes}B\"\n\
             store.history = {{ size = {HISTORY_SIZE}, ttl = \"12h\" }}\n\
             [[namespace]]\n\
             name = \"/\"\n"
        )
    }
}

/// Runs the steps on a cluster that starts with `first_binary`, and prints the result.
async fn execute(args: &OperationsArgs, first_binary: &Path, steps: &[Step]) -> Result<bool> {
    ensure!(args.cpu.is_none_or(|share| (0.01..=1.0).contains(&share)), "--cpu must be between 0.01 and 1");
    let rooms = args.rooms.map(|rooms| rooms as usize);
    let workload = Workload::new(usize::try_from(args.history.as_u64())?, args.message as usize, rooms);
    let least_rooms = workload.fill_messages().div_ceil(HISTORY_SIZE / 2);
    ensure!(workload.rooms() >= least_rooms, "a room would exceed `history.size`: pass --rooms {least_rooms} or more");
    let cluster = Cluster::new(first_binary, &args.dir, plan::LARGE, None, "")?;
    cluster.configure(&args.configuration(&workload))?;
    println!("seed {}, logs and data in {}", args.seed, args.dir.display());

    let limit = Duration::from_secs(args.patience);
    let nodes = Nodes::new(cluster, limit);
    let trial = Trial::new(workload, nodes.api(), limit, args.read_at_end);
    // A signal drops the trial, which kills the nodes. Otherwise a throttled node could stay suspended.
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let outcome = tokio::select! {
        outcome = trial.run(nodes, steps, args.cpu) => outcome,
        _ = interrupt.recv() => Err(anyhow!("interrupted by SIGINT")),
        _ = terminate.recv() => Err(anyhow!("interrupted by SIGTERM")),
    };
    if let Err(error) = &outcome {
        println!("FAILED: {error:#}\nthe nodes' logs and data are kept in {}", args.dir.display());
        println!("to repeat the run: {}", shell_command(std::env::args()));
    }
    // `cargo xtask test` parses this line for its test count. Each step counts as a round, and so does publishing the
    // initial history.
    let clean = trial.completed();
    println!("{} rounds, {clean} clean", clean + usize::from(outcome.is_err()));
    Ok(outcome.is_ok())
}

/// The words as a command for a POSIX shell.
fn shell_command(words: impl Iterator<Item = String>) -> String {
    let plain = |word: &str| word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./,=".contains(c));
    let quote = |word: String| if plain(&word) { word } else { format!("'{}'", word.replace('\'', r"'\''")) };
    words.map(quote).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_repeat_command_quotes_what_a_shell_would_split() {
        let words = ["./chaos", "--kinds=crash,restart", "--history", "2 GB", "it's"].map(str::to_owned);
        assert_eq!(shell_command(words.into_iter()), r"./chaos --kinds=crash,restart --history '2 GB' 'it'\''s'");
    }
}

//! The harness that runs rounds on a cluster of processes and waits for the cluster to be healthy between them.
//!
//! Invariant: a round begins and ends with every node healthy.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;

use crate::cluster::{Cluster, Triple};
use crate::dice::Dice;
use crate::fleet::Load;
use crate::network::Network;
use crate::record::Entry;
use crate::round::{Fault, Round, Rounds};
use crate::stage::{Door, Manner};

/// How long the cluster may take to become healthy, at the start and after a fault.
const HEAL_PATIENCE: Duration = Duration::from_secs(60);

/// Options common to all scenarios.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// The `starling` binary under test.
    #[arg(long, value_name = "FILE")]
    binary: PathBuf,
    /// The directory for the nodes' data and logs, and for the record of client observations.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Seed of the random choices; it is printed so that a run can be repeated.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Maximum p99 delivery pause of the affected rooms, in milliseconds.
    #[arg(long, default_value_t = 3000)]
    pause_max: u64,
    /// Skip the run (exit code 77) if the nodes store fewer copies of a message than this.
    #[arg(long, default_value_t = 0)]
    copies: u8,
    #[command(flatten)]
    load: Load,
    /// The content of the nodes' `[drain]` table. If empty, a short drain is used.
    #[arg(skip)]
    pub(crate) drain: String,
    /// The reconnect policy of the clients.
    #[arg(skip)]
    pub(crate) manner: Manner,
}

impl Options {
    /// The same options with a subdirectory of `dir`.
    pub(crate) fn within(mut self, folder: &str) -> Options {
        self.dir = self.dir.join(folder);
        self
    }
}

/// The reason why a scenario cannot run here.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Skipped(pub(crate) String);

/// Runs several rounds on one cluster.
pub(crate) struct Test {
    pub(crate) cluster: Cluster,
    pub(crate) dice: Dice,
    pub(crate) rooms: Vec<String>,
    rounds: Rounds,
    /// How often live nodes have been declared down so far.
    given_up: usize,
    /// If set, the only endpoint that clients use, such as a load balancer.
    door: Option<Door>,
}

impl Test {
    /// Starts `nodes` of at most `size` nodes and waits until they are healthy. Also returns the time taken.
    pub(crate) async fn start(
        options: Options,
        nodes: usize,
        size: usize,
        network: Option<Network>,
    ) -> Result<(Test, Duration)> {
        println!("seed {}, logs and records in {}", options.seed, options.dir.display());
        let mut cluster = Cluster::new(&options.binary, &options.dir, size, network, &options.drain)?;
        let record = options.dir.join("record.jsonl");
        (0..nodes).try_for_each(|index| cluster.start(index))?;
        let formed = cluster.healed(HEAL_PATIENCE).await.context("the cluster does not form")?;
        let copies = cluster.report(0).await.context("gw-0 does not reply")?.copies();
        if copies < options.copies {
            return Err(
                Skipped(format!("these nodes keep {copies} copies of a message, not {}", options.copies)).into()
            );
        }
        let (rooms, dice) = (options.load.names(), Dice::new(options.seed));
        let rounds = Rounds::new(options.load, options.manner, options.pause_max, &record)?;
        let test = Test { cluster, dice, rooms, rounds, given_up: 0, door: None };
        Ok((test, formed))
    }

    /// Makes clients connect only to this endpoint.
    pub(crate) fn set_door(&mut self, door: Door) {
        self.door = Some(door);
    }

    fn doors(&self) -> Vec<Door> {
        self.door.as_ref().map_or_else(|| self.cluster.doors(), |door| vec![door.clone()])
    }

    /// Waits until the cluster is healthy and, with replication, can lose a node.
    pub(crate) async fn whole(&mut self) -> Result<()> {
        self.cluster.healed(HEAL_PATIENCE).await.map(drop)
    }

    /// The replica set of each room.
    pub(crate) async fn triples(&self) -> Result<BTreeMap<String, Triple>> {
        let mut triples = BTreeMap::new();
        for room in &self.rooms {
            triples.insert(room.clone(), self.cluster.explain(room).await?);
        }
        Ok(triples)
    }

    /// Starts all clients, see [`Rounds::begin`].
    pub(crate) async fn begin(&mut self, publishes: impl Fn(usize, &str) -> bool) -> Result<Round> {
        self.rounds.begin(self.doors(), publishes).await
    }

    /// Waits until the cluster is healthy, then ends and checks the round. Returns the recorded entries.
    pub(crate) async fn end(&mut self, round: Round, fault: Fault) -> Result<Vec<Entry>> {
        round.set_doors(self.doors());
        let healed = self.cluster.healed(HEAL_PATIENCE).await?;
        let seen = self.rounds.end(round, fault, &self.cluster.doors(), healed).await?;
        let given_up = self.cluster.given_up();
        if given_up > self.given_up {
            println!("  live nodes were declared down {} times in this round", given_up - self.given_up);
        }
        self.given_up = given_up;
        Ok(seen.entries)
    }

    /// Records the result of an additional check.
    pub(crate) fn demand(&mut self, what: &str, held: bool) {
        self.rounds.demand(what, held);
    }

    /// Stops the nodes and prints the totals. Returns true if every round was clean.
    pub(crate) async fn finish(mut self) -> Result<bool> {
        for index in self.cluster.running() {
            let status = self.cluster.stop(index).await?;
            if !status.success() {
                bail!("{} ended with {status} on SIGTERM", self.cluster.name(index));
            }
        }
        Ok(self.rounds.finish())
    }
}

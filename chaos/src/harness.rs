//! The harness that runs rounds on a cluster of processes and waits for the cluster to be healthy between them.
//!
//! Invariant: a round begins and ends with every node healthy.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use fastrand::Rng;

use crate::cluster::{Cluster, ReplicaSet};
use crate::early;
use crate::load::Load;
use crate::network::Network;
use crate::record::Entry;
use crate::round::{Fault, Round, Rounds};
use crate::round_state::{Backoff, Endpoint};

/// How long the cluster may take to become healthy, at the start and after a fault.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(60);
/// The smallest cluster of any scenario.
const EXPECTED_NODES: usize = 2;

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
    pub(crate) backoff: Backoff,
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
pub(crate) struct Harness {
    pub(crate) cluster: Cluster,
    pub(crate) rng: Rng,
    pub(crate) rooms: Vec<String>,
    rounds: Rounds,
    /// How often live nodes have been declared down so far.
    false_suspicions: usize,
    /// If set, the only endpoint that clients use, such as a load balancer.
    endpoint: Option<Endpoint>,
    /// The number of nodes that were started during a round.
    starts: usize,
}

impl Harness {
    /// Prepares a cluster of `size` nodes, starts the first `nodes` of them and waits until they are healthy. Also
    /// returns the time taken.
    pub(crate) async fn start(
        options: Options,
        nodes: usize,
        size: usize,
        network: Option<Network>,
    ) -> Result<(Harness, Duration)> {
        println!("seed {}, logs and records in {}", options.seed, options.dir.display());
        let mut cluster = Cluster::new(&options.binary, &options.dir, size, network, &options.drain)?;
        let record = options.dir.join("record.jsonl");
        (0..nodes).try_for_each(|index| cluster.start(index))?;
        let formed = cluster.wait_healthy(HEALTH_TIMEOUT).await.context("the cluster does not form")?;
        let copies = cluster.report(0).await.context("gw-0 does not reply")?.copies();
        if copies < options.copies {
            return Err(
                Skipped(format!("these nodes keep {copies} copies of a message, not {}", options.copies)).into()
            );
        }
        let (rooms, rng) = (options.load.names(), Rng::with_seed(options.seed));
        let rounds = Rounds::new(options.load, options.backoff, options.pause_max, &record)?;
        let test = Harness { cluster, rng, rooms, rounds, false_suspicions: 0, endpoint: None, starts: 0 };
        Ok((test, formed))
    }

    /// Starts a node during a round, and publishes through it from the moment that it listens. Every second node that
    /// starts this way has `cluster.expected_nodes`.
    pub(crate) fn start_node(&mut self, index: usize, round: &Round) -> Result<()> {
        self.starts += 1;
        self.cluster.start_expecting(index, self.starts.is_multiple_of(2).then_some(EXPECTED_NODES))?;
        early::start(&round.state, &self.rooms, self.cluster.admin(index), self.cluster.endpoint(index));
        Ok(())
    }

    /// Makes clients connect only to this endpoint.
    pub(crate) fn set_endpoint(&mut self, endpoint: Endpoint) {
        self.endpoint = Some(endpoint);
    }

    fn endpoints(&self) -> Vec<Endpoint> {
        self.endpoint.as_ref().map_or_else(|| self.cluster.endpoints(), |endpoint| vec![endpoint.clone()])
    }

    /// Waits until the cluster is healthy and, with replication, can lose a node.
    pub(crate) async fn wait_healthy(&mut self) -> Result<()> {
        self.cluster.wait_healthy(HEALTH_TIMEOUT).await.map(drop)
    }

    /// The replica set of each room.
    pub(crate) async fn replica_sets(&self) -> Result<BTreeMap<String, ReplicaSet>> {
        let mut replica_sets = BTreeMap::new();
        for room in &self.rooms {
            replica_sets.insert(room.clone(), self.cluster.explain(room).await?);
        }
        Ok(replica_sets)
    }

    /// Starts all clients, see [`Rounds::begin`].
    pub(crate) async fn begin(&mut self, publishes: impl Fn(usize, &str) -> bool) -> Result<Round> {
        self.rounds.begin(self.endpoints(), publishes).await
    }

    /// Waits until the cluster is healthy, then ends and checks the round. Returns the recorded entries.
    pub(crate) async fn end(&mut self, round: Round, fault: Fault) -> Result<Vec<Entry>> {
        round.state.set_endpoints(self.endpoints());
        let healed = self.cluster.wait_healthy(HEALTH_TIMEOUT).await?;
        let entries = self.rounds.end(round, fault, &self.cluster.endpoints(), healed).await?;
        let before = std::mem::replace(&mut self.false_suspicions, self.cluster.false_suspicions());
        if self.false_suspicions > before {
            println!("  live nodes were declared down {} times in this round", self.false_suspicions - before);
        }
        Ok(entries)
    }

    /// Records the result of an additional check.
    pub(crate) fn check(&mut self, what: &str, held: bool) {
        self.rounds.add_check(what, held);
    }

    /// Stops the nodes and prints the totals. Returns true if every round was clean.
    pub(crate) async fn finish(mut self) -> Result<bool> {
        for index in self.cluster.running() {
            self.cluster.stop(index).await?;
        }
        Ok(self.rounds.finish())
    }
}

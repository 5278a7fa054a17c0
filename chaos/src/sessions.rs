//! `chaos sessions`: SIGKILL to the node that serves hundreds of official clients during a burst of publishes. The
//! clients must recover their sessions on other nodes.
//!
//! Invariants: the node restarts only after all clients have reconnected, so they recover on other nodes; a session's
//! deliveries are checked across all of its connections; times are measured from the kill.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use tokio::time::sleep;

use crate::balancer::Balancer;
use crate::clock;
use crate::harness::{Harness, Options};
use crate::kill::affected_rooms;
use crate::official::{self, OfficialClient};
use crate::pause::{percentile, summary};
use crate::record::{Entry, Event};
use crate::round::{Fault, Round};

/// Clients per process. With more, the client process would be the bottleneck.
const PER_PROCESS: usize = 100;
/// How long all clients may take to join or to reconnect.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Options of `chaos sessions`.
#[derive(Clone, Debug, Args)]
pub(crate) struct SessionsArgs {
    /// Rounds of a burst, a kill and a restart; the nodes are killed in turn.
    #[arg(long, default_value_t = 20)]
    rounds: u32,
    /// Official clients, each in two rooms, all on the node that is killed.
    #[arg(long, default_value_t = 300)]
    clients: usize,
    /// Maximum p99 time from the kill until a client has recovered its session, in milliseconds.
    #[arg(long, default_value_t = 3_000)]
    back_max: u64,
    #[command(flatten)]
    options: Options,
}

/// The times until clients had recovered their sessions, in milliseconds.
#[derive(Debug, Default, PartialEq, Eq)]
struct RecoveryTimes {
    /// For each client, the time from the node's kill to the recovery of its session.
    total: Vec<u64>,
    /// The times in `total`, minus each client's own delay before its first reconnect attempt.
    without_delay: Vec<u64>,
}

/// Runs `chaos sessions`. Returns true if every round passed its checks and all sessions were recovered in time.
pub(crate) async fn run(args: SessionsArgs) -> Result<bool> {
    let (mut harness, _) = Harness::start(args.options, 3, 3, None).await?;
    let balancer = Balancer::start(harness.cluster.backends()).await?;
    let mut all = RecoveryTimes::default();
    for turn in 0..args.rounds {
        let victim = turn as usize % 3;
        balancer.all_ready().await?;
        balancer.prefer(Some(victim));
        let mut round = harness.begin(|_, _| true).await?;
        start(&mut round, args.clients, &balancer, &harness.rooms).await?;
        let replica_sets = harness.replica_sets().await?;
        sleep(Duration::from_millis(harness.rng.u64(200..2_000))).await;
        // Wait first: delivery is guaranteed only if the cluster is healthy when it loses a node.
        harness.wait_healthy().await?;
        balancer.prefer(None);
        let what = format!("killed {} with {} sessions", harness.cluster.name(victim), args.clients);
        let fault = Fault::now(&what, &affected_rooms(&replica_sets, victim));
        round.state.mark(&what);
        harness.cluster.kill(victim).await?;
        // Give every client time to notice the disconnect.
        sleep(Duration::from_millis(200)).await;
        wait_joined(&round.official).await.context("the clients did not reconnect in time")?;
        harness.start_node(victim, &round)?;
        let at = fault.at;
        let back = RecoveryTimes::of(&harness.end(round, fault).await?, at);
        println!("  {back}");
        all.add(back);
    }
    let (expected, p99) = (args.clients * args.rounds as usize, percentile(&all.total, 99));
    let recovered = all.total.len();
    harness.check(&format!("{recovered} of {expected} sessions were recovered on another node"), recovered == expected);
    harness.check(&format!("{all}; at most {} at p99", args.back_max), p99 <= args.back_max);
    harness.finish().await
}

/// Starts official clients with connection state recovery behind the balancer, and waits until they have joined their
/// rooms.
pub(crate) async fn start(round: &mut Round, clients: usize, balancer: &Balancer, rooms: &[String]) -> Result<()> {
    for (number, from) in (0..clients).step_by(PER_PROCESS).enumerate() {
        let some = PER_PROCESS.min(clients - from);
        round.official.push(official::start_recovering(&round.state, number, some, &balancer.endpoint(), rooms)?);
    }
    wait_joined(&round.official).await.context("the clients did not join in time")
}

/// Waits until all clients of these processes are in their rooms.
async fn wait_joined(clients: &[OfficialClient]) -> Result<()> {
    let joined = || clients.iter().all(|client| client.pending() == 0);
    Ok(clock::wait_until(JOIN_TIMEOUT, Duration::from_millis(20), joined).await?)
}

impl RecoveryTimes {
    /// The recovery times after a kill at time `killed`.
    fn of(entries: &[Entry], killed: u64) -> RecoveryTimes {
        let mut gone: BTreeMap<&str, u64> = BTreeMap::new();
        let mut paused: BTreeMap<&str, u64> = BTreeMap::new();
        let mut times = RecoveryTimes::default();
        for Entry { t, who, what } in entries.iter().filter(|entry| entry.t >= killed) {
            if let Event::Disconnected { .. } = what {
                gone.entry(who).or_insert(*t);
            } else if let (Event::Retrying, Some(gone)) = (what, gone.get(who.as_str())) {
                paused.entry(who).or_insert(t - gone);
            } else if let Event::Returned { recovered: true } = what {
                let paused = paused.get(who.as_str()).copied().unwrap_or_default();
                times.total.push((t - killed) / 1_000_000);
                times.without_delay.push((t - killed - paused) / 1_000_000);
            }
        }
        times
    }

    fn add(&mut self, other: RecoveryTimes) {
        self.total.extend(other.total);
        self.without_delay.extend(other.without_delay);
    }
}

impl fmt::Display for RecoveryTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (total, without_delay) = (summary(&self.total), summary(&self.without_delay));
        let count = self.total.len();
        write!(
            f,
            "{count} sessions recovered after {total}; without the clients' first reconnect delay {without_delay}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_time_counts_from_the_kill_and_excludes_only_the_first_reconnect_delay() {
        let entry = |t_ms: u64, what: Event| Entry { t: t_ms * 1_000_000, who: "a".to_owned(), what };
        let gone = || Event::Disconnected { why: "transport close".to_owned() };
        let entries = [
            entry(900, Event::Retrying),
            entry(1_010, gone()),
            entry(1_610, Event::Retrying),
            entry(2_700, Event::Retrying),
            entry(2_750, Event::Returned { recovered: true }),
        ];
        assert_eq!(
            RecoveryTimes::of(&entries, 1_000_000_000),
            RecoveryTimes { total: vec![1_750], without_delay: vec![1_150] }
        );
    }
}

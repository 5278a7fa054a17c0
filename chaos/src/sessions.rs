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
use tokio::time::{sleep, timeout};

use crate::balancer::Balancer;
use crate::clock;
use crate::kill::touched;
use crate::official::{self, Official};
use crate::pause::percentile;
use crate::record::{Entry, What};
use crate::round::{Fault, Round};
use crate::test::{Options, Test};

/// Clients per process. With more, the client process would be the bottleneck.
const PER_PROCESS: usize = 100;
/// How long all clients may take to join or to reconnect.
const PATIENCE: Duration = Duration::from_secs(30);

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
struct Returns {
    /// Measured from the kill.
    whole: Vec<u64>,
    /// Measured from the kill, minus the client's own delay before its first reconnect attempt.
    beyond: Vec<u64>,
}

/// Runs the rounds. Returns true if every round was clean and all sessions were recovered in time.
pub(crate) async fn run(args: SessionsArgs) -> Result<bool> {
    let (mut test, _) = Test::start(args.options, 3, 3, None).await?;
    let balancer = Balancer::start(test.cluster.backends()).await?;
    let mut all = Returns::default();
    for turn in 0..args.rounds {
        let victim = turn as usize % 3;
        balancer.all_ready().await?;
        balancer.prefer(Some(victim));
        let mut round = test.begin(|_, _| true).await?;
        start(&mut round, args.clients, &balancer, &test.rooms).await?;
        let triples = test.triples().await?;
        sleep(Duration::from_millis(test.dice.between(200, 2_000))).await;
        // The guarantees cover the loss of one node from a healthy cluster.
        test.whole().await?;
        balancer.prefer(None);
        let at = clock::now_ns();
        let what = format!("killed {} with {} sessions", test.cluster.name(victim), args.clients);
        round.stage.mark(&what);
        test.cluster.kill(victim).await?;
        // Give every client time to notice the disconnect.
        sleep(Duration::from_millis(200)).await;
        all_in(&round.official).await.context("the clients did not reconnect in time")?;
        test.cluster.start(victim)?;
        let fault = Fault { what, at, affected: touched(&triples, victim), ..Fault::default() };
        let back = Returns::of(&test.end(round, fault).await?, at);
        println!("  {back}");
        all.add(back);
    }
    let (owed, p99) = (args.clients * args.rounds as usize, percentile(&all.whole, 99));
    test.demand(
        &format!("{} of {owed} sessions were recovered on another node", all.whole.len()),
        all.whole.len() == owed,
    );
    test.demand(&format!("{all}; at most {} at p99", args.back_max), p99 <= args.back_max);
    test.finish().await
}

/// Starts official clients with connection state recovery behind the balancer, and waits until they have joined their
/// rooms.
pub(crate) async fn start(round: &mut Round, clients: usize, balancer: &Balancer, rooms: &[String]) -> Result<()> {
    for (number, from) in (0..clients).step_by(PER_PROCESS).enumerate() {
        let some = PER_PROCESS.min(clients - from);
        round.official.push(official::start_returning(&round.stage, number, some, &balancer.door(), rooms)?);
    }
    all_in(&round.official).await.context("the clients did not join in time")
}

/// Waits until all clients of these processes are in their rooms.
async fn all_in(clients: &[Official]) -> Result<()> {
    let calm = async {
        while clients.iter().any(|client| client.open() > 0) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    Ok(timeout(PATIENCE, calm).await?)
}

impl Returns {
    /// The recovery times after a kill at time `killed`.
    fn of(entries: &[Entry], killed: u64) -> Returns {
        let mut gone: BTreeMap<&str, u64> = BTreeMap::new();
        let mut paused: BTreeMap<&str, u64> = BTreeMap::new();
        let mut returns = Returns::default();
        for Entry { t, who, what } in entries.iter().filter(|entry| entry.t >= killed) {
            if let What::Disconnected { .. } = what {
                gone.entry(who).or_insert(*t);
            } else if let (What::Retrying, Some(gone)) = (what, gone.get(who.as_str())) {
                paused.entry(who).or_insert(t - gone);
            } else if let What::Returned { recovered: true } = what {
                let paused = paused.get(who.as_str()).copied().unwrap_or_default();
                returns.whole.push((t - killed) / 1_000_000);
                returns.beyond.push((t - killed - paused) / 1_000_000);
            }
        }
        returns
    }

    fn add(&mut self, other: Returns) {
        self.whole.extend(other.whole);
        self.beyond.extend(other.beyond);
    }
}

impl fmt::Display for Returns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let figures = |all: &[u64]| {
            let [p50, p99, max] = [50, 99, 100].map(|percent| percentile(all, percent));
            format!("p50 {p50} p99 {p99} max {max} ms")
        };
        let (whole, beyond) = (figures(&self.whole), figures(&self.beyond));
        write!(
            f,
            "{} sessions recovered after {whole}; without the clients' first reconnect delay {beyond}",
            self.whole.len()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_return_counts_from_the_kill_and_only_the_first_pause_is_the_clients_own() {
        let entry = |t_ms: u64, what: What| Entry { t: t_ms * 1_000_000, who: "a".to_owned(), what };
        let gone = || What::Disconnected { why: "transport close".to_owned() };
        let entries = [
            entry(900, What::Retrying),
            entry(1_010, gone()),
            entry(1_610, What::Retrying),
            entry(2_700, What::Retrying),
            entry(2_750, What::Returned { recovered: true }),
        ];
        assert_eq!(Returns::of(&entries, 1_000_000_000), Returns { whole: vec![1_750], beyond: vec![1_150] });
    }
}

//! One round: start the load, let the caller inject a fault, wait for recovery, and check what clients saw.
//!
//! Invariants: a round begins and ends with every member in its rooms; all rounds use the same rooms, and a message
//! acked in one round must be in the history of every later round.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::{sleep, timeout};

use crate::check::{Anomaly, Counts, Expectations, Verdict, check};
use crate::load::Load;
use crate::official::OfficialClient;
use crate::pause::{self, Pauses};
use crate::record::{Entry, Event, Recorder};
use crate::round_state::{Backoff, Endpoint, Phase, RoundState};
use crate::{clock, final_history};

/// How long the clients may take to join. It is generous because join time is not under test.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long pending operations may take to complete after the cluster has recovered.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// The minimum time for which publishing continues after the cluster has recovered.
const MIN_LOAD_AFTER_RECOVERY: Duration = Duration::from_millis(1500);
/// After the cluster has recovered, publishing continues long enough for each publisher to publish this many times to
/// each room, to show that every room works.
const MIN_CYCLES: u32 = 2;
/// The wait for in-flight deliveries before the histories are read.
const QUIET: Duration = Duration::from_millis(500);
/// A round prints at most `FINDINGS_PRINTED / 4` findings of each kind of anomaly.
const FINDINGS_PRINTED: usize = 12;

/// A series of rounds on one cluster, and their totals.
pub(crate) struct Rounds {
    load: Load,
    backoff: Backoff,
    /// The maximum p99 delivery pause of the rooms that a fault affects, in milliseconds.
    pause_max: u64,
    recorder: Rc<Recorder>,
    earlier: HashSet<(String, String)>,
    begun: u32,
    clean: u32,
    counts: Counts,
    anomalies: BTreeMap<Anomaly, usize>,
    pauses: Pauses,
}

/// Describes an injected fault.
pub(crate) struct Fault {
    /// A description for the report.
    pub(crate) what: String,
    /// When the fault began, as returned by [`clock::now_ns`].
    pub(crate) at: u64,
    /// The rooms whose delivery may pause.
    pub(crate) affected: BTreeSet<String>,
    /// The rooms written on both sides of a partition.
    pub(crate) split: BTreeSet<String>,
    /// The name of the node that was partitioned from the others, as in [`Endpoint::name`].
    pub(crate) apart: Option<String>,
}

impl Fault {
    /// A fault that begins now and may affect these rooms.
    pub(crate) fn now<'a>(what: &str, affected: impl IntoIterator<Item = &'a String>) -> Fault {
        let affected = affected.into_iter().cloned().collect();
        Fault { what: what.to_owned(), at: clock::now_ns(), affected, split: BTreeSet::new(), apart: None }
    }
}

/// A round in progress: the running clients, while the caller injects one fault.
pub(crate) struct Round {
    pub(crate) state: Rc<RoundState>,
    pub(crate) official: Vec<OfficialClient>,
    /// How long publishing continues after the cluster has recovered.
    after: Duration,
}

impl Rounds {
    /// Creates an empty series. Client observations are also written to the file `record`, which is overwritten.
    ///
    /// # Errors
    /// The file cannot be created.
    pub(crate) fn new(load: Load, backoff: Backoff, pause_max: u64, record: &Path) -> Result<Rounds> {
        Ok(Rounds {
            load,
            backoff,
            pause_max,
            recorder: Rc::new(Recorder::create(record).with_context(|| format!("cannot create {}", record.display()))?),
            earlier: HashSet::new(),
            begun: 0,
            clean: 0,
            counts: Counts::default(),
            anomalies: BTreeMap::new(),
            pauses: Pauses::default(),
        })
    }

    /// Names of the rooms.
    pub(crate) fn rooms(&self) -> Vec<String> {
        self.load.names()
    }

    /// Sets [`Load::crowd`] for the following rounds.
    pub(crate) fn set_crowd(&mut self, crowd: usize) {
        self.load.crowd = crowd;
    }

    /// The number of rounds that have begun and have not ended clean.
    pub(crate) fn not_clean(&self) -> u32 {
        self.begun - self.clean
    }

    /// Starts all clients and waits until every member has joined its rooms and messages flow. `publishes(endpoint,
    /// room)` selects the rooms that each endpoint's publishers use.
    ///
    /// # Errors
    /// The clients do not join in time.
    pub(crate) async fn begin(
        &mut self,
        endpoints: Vec<Endpoint>,
        publishes: impl Fn(usize, &str) -> bool,
    ) -> Result<Round> {
        self.begun += 1;
        let count = endpoints.len();
        let state = RoundState::new(self.recorder.clone(), format!("{}", self.begun), endpoints, self.backoff);
        let official = self.load.start(&state, count, publishes)?;
        let waited = clock::wait_until(JOIN_TIMEOUT, Duration::from_millis(20), || state.joining() == 0).await;
        waited.with_context(|| format!("{} clients did not join in time", state.joining()))?;
        sleep(Duration::from_millis(300)).await;
        Ok(Round { state, official, after: MIN_LOAD_AFTER_RECOVERY.max(self.load.cycle_time(count) * MIN_CYCLES) })
    }

    /// Ends the round after the cluster has recovered, which took `healed`: waits for pending operations, reads the
    /// histories through each of `nodes`, and checks the record. Returns the recorded entries.
    ///
    /// # Errors
    /// A client does not stop, or a node does not return its history.
    pub(crate) async fn end(
        &mut self,
        round: Round,
        fault: Fault,
        nodes: &[Endpoint],
        healed: Duration,
    ) -> Result<Vec<Entry>> {
        let Round { state, official, after } = round;
        let (from, to) = (fault.at, clock::now_ns());
        state.mark("healed");
        sleep(after).await;
        let alive = || self.recorder.active_rooms() >= self.load.rooms;
        // Ignore timeouts: the checker reports any room without an acked publish, and any unfinished operation.
        let _ = clock::wait_until(SETTLE_TIMEOUT, Duration::from_millis(100), alive).await;
        state.set_phase(Phase::Settle);
        let _ = clock::wait_until(SETTLE_TIMEOUT, Duration::from_millis(20), || state.pending() == 0).await;
        sleep(QUIET).await;
        final_history::read(&self.recorder, nodes, &self.rooms()).await?;
        state.set_phase(Phase::Over);
        for client in official {
            client.end().await?;
        }
        state.tasks.close();
        timeout(SETTLE_TIMEOUT, state.tasks.wait()).await.context("the clients did not stop in time")?;
        let entries = self.recorder.take().context("the record cannot be written")?;
        let expected = Expectations {
            prefix: format!("{}.", state.prefix),
            minority: fault.apart.as_ref().map(|node| sessions_of(&entries, node)).unwrap_or_default(),
            split: fault.split,
            earlier: self.earlier.clone(),
        };
        let verdict = check(&entries, &expected);
        let pauses = Pauses::new(pause::of_rooms(&entries, from, to), &fault.affected);
        for entry in &entries {
            if let Event::Acked { room, mid, .. } = &entry.what {
                self.earlier.insert((room.clone(), mid.clone()));
            }
        }
        self.report(&verdict, &pauses, &fault.what, healed);
        Ok(entries)
    }

    /// Adds a round to the totals and prints its result.
    fn report(&mut self, verdict: &Verdict, pauses: &Pauses, what: &str, healed: Duration) {
        let slow = pauses.affected_p99() > self.pause_max;
        let clean = verdict.findings.is_empty() && !slow;
        self.clean += u32::from(clean);
        self.counts += verdict.counts;
        self.pauses.extend(pauses);
        let word = if clean { "clean" } else { "NOT CLEAN" };
        println!("round {} {word}: {what}; healthy again after {:.1} s", self.begun, healed.as_secs_f64());
        println!("  {}; {pauses}", verdict.counts);
        if slow {
            println!("  the pause is longer than {} ms", self.pause_max);
        }
        let mut found = Vec::new();
        for anomaly in Anomaly::ALL {
            let count = verdict.count(anomaly);
            *self.anomalies.entry(anomaly).or_default() += count;
            if count > 0 {
                found.push(format!("{count} {anomaly}"));
            }
        }
        if !found.is_empty() {
            println!("  {}", found.join(", "));
        }
        // Print a few findings of each kind rather than many of the first kind.
        let mut shown: BTreeMap<Anomaly, usize> = BTreeMap::new();
        for finding in &verdict.findings {
            let kind = shown.entry(finding.anomaly).or_default();
            *kind += 1;
            if *kind <= FINDINGS_PRINTED / 4 {
                println!("    {finding}");
            }
        }
    }

    /// Prints the result of an additional check and counts it as a round.
    pub(crate) fn add_check(&mut self, what: &str, held: bool) {
        println!("{}: {what}", if held { "held" } else { "BROKEN" });
        self.begun += 1;
        self.clean += u32::from(held);
    }

    /// Prints the totals. Returns true if every round passed its checks.
    pub(crate) fn finish(self) -> bool {
        let totals: Vec<String> = self.anomalies.iter().map(|(anomaly, count)| format!("{count} {anomaly}")).collect();
        println!("all rounds: {}", self.counts);
        println!("  {}", totals.join(", "));
        println!("  {}", self.pauses);
        println!("{} rounds, {} clean", self.begun, self.clean);
        self.begun == self.clean
    }
}

/// The sessions that were connected to this node at any time.
fn sessions_of(entries: &[Entry], name: &str) -> BTreeSet<String> {
    let connected = |entry: &&Entry| matches!(&entry.what, Event::Connected { node } if node == name);
    entries.iter().filter(connected).map(|entry| entry.who.clone()).collect()
}

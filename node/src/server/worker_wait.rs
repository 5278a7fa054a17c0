//! The wait of a handshake until a worker can take it, at the pace of `worker::pacing`.
//!
//! Invariant: the handshakes of a burst end at different times, even if they fail, so that their retries are spread
//! out.

use std::time::{Duration, Instant};

use prometheus_client::metrics::gauge::Gauge;
use tokio::time::{timeout, timeout_at};

use super::delegation::pages_without_worker;
use crate::{
    logging::log_limit::warn_limited,
    runtime::clock,
    shard::{Shard, workers::host::Host as _},
    state::NodeState,
    worker::pacing::{EARLY_BURST, Retries, Turn},
};

/// How long a handshake waits for the remaining workers to link to a node that has just started.
const LINK_WAIT: Duration = Duration::from_secs(4);
/// How long a handshake waits for a worker that is ready, except in a restart, or for `workers.connect_rate`.
const WORKER_WAIT: Duration = Duration::from_secs(10);
/// How long a handshake that arrives in a burst waits for a worker while the application restarts. It is short enough
/// for the node's last attempt to find a worker to precede the JavaScript client's 20 s connect timeout.
const CROWD_WAIT: Duration = Duration::from_secs(14);
/// The most handshakes that wait on a node.
const WAITING_MAX: u64 = 10_000;
/// How often they check for what no notification reports: a drain, or the end of a link's congestion.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Why a handshake has reached no worker.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitError {
    Unlinked,
    NoWorker,
    Rate,
}

impl WaitError {
    /// Logs the refusal, and returns the text of the response.
    pub(super) fn report(self) -> &'static str {
        match self {
            WaitError::Unlinked => {
                warn_limited!("refusing a client with 503: some running workers have not linked to this node");
                "some workers have not linked to this node\n"
            }
            WaitError::NoWorker => {
                warn_limited!(
                    "refusing a client with 503: no worker that takes clients is linked to this node (workers.enabled is on)"
                );
                "no worker is linked to this node\n"
            }
            WaitError::Rate => {
                warn_limited!("refusing a client with 503: more clients wait than workers.connect_rate admits in time");
                "too many clients are connecting; try again\n"
            }
        }
    }
}

/// Calls `offer` until a worker takes the handshake. Its argument allows a worker that is still starting.
///
/// `deadline` is for the worker's decision. It moves by the time for which the pace alone has delayed the handshake.
pub(super) async fn until_offered<T>(
    shard: &Shard,
    deadline: &mut Instant,
    mut offer: impl FnMut(bool) -> Option<T>,
) -> Result<T, WaitError> {
    let (node, arrival) = (shard.context(), clock::now());
    let (workers, pacing) = (&node.workers, node.workers.pacing());
    let mut waiting = Waiting::begin(&node.metrics.worker_handshakes_waiting);
    let is_in_crowd = waiting.ahead >= EARLY_BURST;
    let until = match (node.reloads.is_restarting(), is_in_crowd) {
        (true, false) => *deadline,
        (true, true) => (arrival + CROWD_WAIT).min(*deadline),
        (false, _) => (arrival + WORKER_WAIT).min(*deadline),
    };
    let (mut retries, mut tried_at) = (Retries::new(arrival), arrival);
    loop {
        if !workers.is_complete() && !workers.links().is_empty() {
            timeout(LINK_WAIT, workers.completed()).await.map_err(|_| WaitError::Unlinked)?;
        }
        let turn = take_turn(node, arrival, &waiting).await?;
        let now = clock::now();
        let (is_retry, has_allowance) = (retries.next() <= now, pacing.allows_early(now));
        // Offer a waiting handshake to a worker on the schedule on which its client would reconnect if a plain
        // Socket.IO server were down. Offer it earlier only outside a burst, so that the application gets no steeper
        // burst than without Starling.
        let is_early = !waiting.has_met_crowd() && has_allowance;
        let is_last = until <= now && (is_retry || !is_in_crowd);
        if is_last || (!awaits_processes(node, now) && (turn.is_some() || is_retry || is_early)) {
            // The handshakes at a starting worker all continue together, so it gets only a few.
            let is_overdue = has_allowance && (until..*deadline).contains(&now);
            if let Some(offered) = offer(is_overdue) {
                if is_overdue || (is_early && !is_retry) {
                    pacing.note_early(now);
                }
                if let Some(turn) = turn {
                    turn.spend(now);
                }
                *deadline = tried_at.max(*deadline) + (now - tried_at);
                return Ok(offered);
            }
            tried_at = now;
        }
        drop(turn);
        if is_last || retry_reaches_application(node, now) || waiting.is_excess() || !node.shutdown.is_accepting() {
            return Err(WaitError::NoWorker);
        }
        retries.advance(now);
        let wake = retries.next().min(now + RECHECK_INTERVAL);
        let wake = if now < until { wake.min(until) } else { wake };
        let changed = shard.with(|gateway| gateway.handshakes().workers_changed());
        let _ = timeout_at(wake.into(), changed.notified()).await;
    }
}

/// Whether a handshake can be offered to a worker without waiting: all running workers have linked, and no more of this
/// node's processes are about to become ready.
pub(super) fn is_ready(node: &NodeState, now: Instant) -> bool {
    node.workers.is_complete() && !awaits_processes(node, now)
}

/// Whether no worker is expected, and the application's own HTTP server would get the client's next handshake.
fn retry_reaches_application(node: &NodeState, now: Instant) -> bool {
    node.application.bypasses_node(&node.settings().config)
        || pages_without_worker(node).is_some_and(|pages| pages.is_overdue(now))
}

/// Waits in the queue of `workers.connect_rate`, if that is set.
async fn take_turn<'a>(
    node: &'a NodeState,
    arrival: Instant,
    waiting: &Waiting<'_>,
) -> Result<Option<Turn<'a>>, WaitError> {
    let rate = node.settings().config.workers.connect_rate as u64;
    if rate == 0 {
        return Ok(None);
    }
    if waiting.is_excess() {
        return Err(WaitError::Rate);
    }
    // A handshake that has already waited for a worker still gets a moment to reach the head of the queue.
    let until = (arrival + WORKER_WAIT).max(clock::now() + RECHECK_INTERVAL);
    timeout_at(until.into(), node.workers.pacing().turn(rate)).await.map_err(|_| WaitError::Rate)
}

/// Whether more of the node's own processes are about to take clients.
fn awaits_processes(node: &NodeState, now: Instant) -> bool {
    let expected = node.settings().config.launch.as_ref().map_or(0, |launch| usize::from(launch.processes));
    let ready = || node.workers.links().iter().filter(|link| link.takes_new_clients() && !link.is_foreign()).count();
    expected > 1 && node.workers.pacing().awaits_processes(ready(), expected, now)
}

/// Counts a handshake that waits.
struct Waiting<'a> {
    count: &'a Gauge,
    /// How many were waiting when it arrived.
    ahead: u64,
    /// The highest count that it has found.
    peak: u64,
}

impl Waiting<'_> {
    fn begin(count: &Gauge) -> Waiting<'_> {
        Waiting { count, ahead: count.inc().unsigned_abs(), peak: 0 }
    }

    /// Whether this handshake is part of a burst: more than `EARLY_BURST` have waited at once since it arrived. That
    /// stays true while their number falls, so that the last ones do not all reach the workers together.
    fn has_met_crowd(&mut self) -> bool {
        self.peak = self.peak.max(self.count.get().unsigned_abs());
        self.peak > EARLY_BURST
    }

    fn is_excess(&self) -> bool {
        self.ahead >= WAITING_MAX
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.count.dec();
    }
}

//! The state behind the liveness, startup and readiness probes.
//!
//! Invariants:
//! - All state is atomic, so reading it never blocks.
//! - The probes report an unwritable store. It fails them only on a node without an application, whose publishes need it.
//! - A stuck slot fails readiness until it is served again.
//! - Liveness depends only on the node's own threads, because a restart fixes nothing else.
//! - A thread that ends unexpectedly fails liveness and readiness until the node is restarted.
//! - A disconnected Redis bridge is reported by the readiness probe but does not fail it.
//! - Losing peers does not clear `Joined`, so that a network partition cannot take every node out of service.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use serde::{Deserialize, Serialize};

/// A thread that has sent no heartbeat for this long counts as stuck.
pub(crate) const HEARTBEAT_MAX: Duration = Duration::from_secs(15);

/// A health condition that the probes check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// Every shard accepts connections on the client port.
    Listening,
    /// The node has joined the mesh, has no mesh, or has stopped waiting for peers. Never cleared.
    Joined,
    /// The node is shutting down and draining its connections. Never cleared.
    Draining,
    /// The instance has received SIGTERM, and keeps serving its clients for a while before its shutdown begins. Never
    /// cleared.
    Lingering,
}

/// Why the store rejects writes.
#[derive(Debug)]
pub(crate) struct StoreTrouble {
    pub(crate) why: String,
    /// Whether the node delivers events without its store, and so stays ready.
    pub(crate) is_served: bool,
}

/// What is wrong with the application of `starling start`.
#[derive(Debug)]
pub(crate) struct ApplicationTrouble {
    pub(crate) why: &'static str,
    /// Whether another process serves this node's clients, so that the node stays ready.
    pub(crate) is_served: bool,
}

/// The health of this node, shared by all threads.
#[derive(Debug)]
pub(crate) struct Health {
    /// `None` if the store accepts writes.
    store: ArcSwapOption<StoreTrouble>,
    /// Why the Redis bridge is disconnected. `None` if it is connected or not configured.
    bridge_error: ArcSwapOption<String>,
    /// What the node last waited for before it could join a cluster.
    waiting: ArcSwapOption<String>,
    /// Which running workers have not linked to this node.
    missing_workers: ArcSwapOption<String>,
    /// Which instances lack links of running workers.
    unlinked_workers: ArcSwapOption<String>,
    /// Why an automatic rebalance has given up.
    unbalanced: ArcSwapOption<String>,
    application: ArcSwapOption<ApplicationTrouble>,
    /// The number of slots that this node has long been unable to serve.
    stuck_slots: AtomicUsize,
    /// Whether a peer that serves clients has been linked.
    serving_peer: AtomicBool,
    distant: AtomicBool,
    listening: AtomicBool,
    joined: AtomicBool,
    draining: AtomicBool,
    lingering: AtomicBool,
    /// The name of the first thread that ended unexpectedly.
    ended_thread: OnceLock<&'static str>,
    start: Instant,
    /// Each thread's name and last heartbeat, in milliseconds since `start`.
    heartbeats: Vec<(String, AtomicU64)>,
}

/// The response to a probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    /// Whether all required checks passed.
    pub(crate) ok: bool,
    /// The checks, by name.
    pub(crate) checks: Vec<Check>,
}

/// One named check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Check {
    /// The name of the check.
    pub(crate) name: String,
    /// Whether the check passed.
    pub(crate) ok: bool,
    /// The reason for a failure, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) why: Option<String>,
}

impl Health {
    /// The time since this node started.
    pub(crate) fn uptime(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.start)
    }

    /// Creates the state of a starting node. `threads` names the threads that send heartbeats; each is credited with
    /// one at `now`.
    pub(crate) fn new(threads: &[String], now: Instant) -> Health {
        Health {
            store: ArcSwapOption::from_pointee(StoreTrouble {
                why: "the store is not open yet".to_owned(),
                is_served: false,
            }),
            bridge_error: ArcSwapOption::empty(),
            waiting: ArcSwapOption::empty(),
            missing_workers: ArcSwapOption::empty(),
            application: ArcSwapOption::empty(),
            unlinked_workers: ArcSwapOption::empty(),
            unbalanced: ArcSwapOption::empty(),
            stuck_slots: AtomicUsize::new(0),
            serving_peer: AtomicBool::new(false),
            distant: AtomicBool::new(false),
            listening: AtomicBool::new(false),
            joined: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            lingering: AtomicBool::new(false),
            ended_thread: OnceLock::new(),
            start: now,
            heartbeats: threads.iter().map(|name| (name.clone(), AtomicU64::new(0))).collect(),
        }
    }

    fn cell(&self, fact: Condition) -> &AtomicBool {
        match fact {
            Condition::Listening => &self.listening,
            Condition::Joined => &self.joined,
            Condition::Draining => &self.draining,
            Condition::Lingering => &self.lingering,
        }
    }

    /// Sets or clears a condition.
    pub(crate) fn set(&self, fact: Condition, value: bool) {
        self.cell(fact).store(value, Ordering::Release);
    }

    pub(crate) fn set_distant(&self, is_distant: bool) {
        self.distant.store(is_distant, Ordering::Relaxed);
    }

    /// Whether this node is much farther from the others than those are from each other.
    pub(crate) fn is_distant(&self) -> bool {
        self.distant.load(Ordering::Relaxed)
    }

    /// Records why the store rejects writes, or `None` if it is open and writable.
    pub(crate) fn set_store(&self, trouble: Option<StoreTrouble>) {
        self.store.store(trouble.map(Arc::new));
    }

    /// Records why the Redis bridge is disconnected, or `None` if it is connected or not configured.
    pub(crate) fn set_bridge(&self, trouble: Option<&str>) {
        self.bridge_error.store(trouble.map(|why| Arc::new(why.to_owned())));
    }

    /// Records what the node waits for before it can join a cluster.
    pub(crate) fn set_waiting(&self, why: String) {
        self.waiting.store(Some(Arc::new(why)));
    }

    /// What the node waits for, if `cluster.expected_nodes` keeps it from serving.
    pub(crate) fn waiting(&self) -> Option<String> {
        self.waiting.load().as_deref().filter(|_| !self.is(Condition::Joined)).cloned()
    }

    /// Records which workers the node waits for before it admits clients.
    pub(crate) fn set_missing_workers(&self, why: Option<String>) {
        self.missing_workers.store(why.map(Arc::new));
    }

    /// Records which instances lack links of running workers. This does not affect readiness.
    pub(crate) fn set_unlinked_workers(&self, why: Option<String>) {
        self.unlinked_workers.store(why.map(Arc::new));
    }

    pub(crate) fn unlinked_workers(&self) -> Option<String> {
        self.unlinked_workers.load().as_deref().cloned()
    }

    /// Records why an automatic rebalance has given up. This does not affect readiness.
    pub(crate) fn set_unbalanced(&self, why: Option<String>) {
        self.unbalanced.store(why.map(Arc::new));
    }

    pub(crate) fn unbalanced(&self) -> Option<String> {
        self.unbalanced.load().as_deref().cloned()
    }

    pub(crate) fn missing_workers(&self) -> Option<String> {
        self.missing_workers.load().as_deref().cloned()
    }

    pub(crate) fn set_application(&self, trouble: Option<ApplicationTrouble>) {
        self.application.store(trouble.map(Arc::new));
    }

    /// Replaces one shard's part of the number of stuck slots.
    pub(crate) fn replace_stuck_slots(&self, before: usize, after: usize) {
        self.stuck_slots.fetch_add(after, Ordering::Relaxed);
        self.stuck_slots.fetch_sub(before, Ordering::Relaxed);
    }

    /// Records that a linked peer serves clients. Cheap enough to call for every frame.
    pub(crate) fn note_serving_peer(&self) {
        if !self.has_serving_peer() {
            self.serving_peer.store(true, Ordering::Relaxed);
        }
    }

    /// Whether a peer that serves clients has been linked.
    pub(crate) fn has_serving_peer(&self) -> bool {
        self.serving_peer.load(Ordering::Relaxed)
    }

    /// Whether a condition holds.
    pub(crate) fn is(&self, fact: Condition) -> bool {
        self.cell(fact).load(Ordering::Acquire)
    }

    /// Records a heartbeat of a thread, given its index in the names passed to `new`. Call at least every five seconds.
    pub(crate) fn beat(&self, thread: usize, now: Instant) {
        if let Some((_, beat)) = self.heartbeats.get(thread) {
            beat.fetch_max(self.millis(now), Ordering::Relaxed);
        }
    }

    /// Records that a thread without heartbeats has ended although the node still needs it.
    pub(crate) fn note_ended_thread(&self, thread: &'static str) {
        if self.ended_thread.set(thread).is_ok() {
            tracing::error!(thread, "a thread ended unexpectedly; the node must be restarted");
        }
    }

    /// The liveness probe: passes if every thread is running and has sent a recent heartbeat.
    pub(crate) fn live(&self, now: Instant) -> Report {
        let now = self.millis(now);
        let max = HEARTBEAT_MAX.as_millis();
        let fresh = |beat: &AtomicU64| u128::from(now.saturating_sub(beat.load(Ordering::Relaxed))) < max;
        report(self.heartbeats.iter().map(|(name, beat)| check(name, fresh(beat))).chain(self.ended_thread()))
    }

    /// The startup probe: passes if the store is open and clients can connect, or if the node had to wait for peers,
    /// which a restart would not hasten.
    pub(crate) fn started(&self) -> Report {
        self.with_store([check("listening", self.is(Condition::Listening) || self.waiting.load().is_some())])
    }

    /// The readiness probe: passes if this node should receive new clients.
    pub(crate) fn ready(&self) -> Report {
        let checks = [
            check("listening", self.is(Condition::Listening)),
            Check { why: self.waiting(), ..check("joined", self.is(Condition::Joined)) },
            check("not_draining", !self.is(Condition::Draining)),
        ];
        let lingering = self.is(Condition::Lingering).then(|| check("not_lingering", false));
        let mut report =
            self.with_store(checks.into_iter().chain(lingering).chain(self.ended_thread()).chain(self.stuck_slots()));
        if let Some(why) = self.missing_workers() {
            report.ok = false;
            report.checks.push(Check { why: Some(why), ..check("workers", false) });
        }
        if let Some(trouble) = self.application.load().as_deref() {
            report.ok &= trouble.is_served;
            report.checks.push(Check { why: Some(trouble.why.to_owned()), ..check("application", false) });
        }
        // Clients are served without the bridge, so its failure is reported but does not affect `ok`.
        if let Some(why) = self.bridge_error.load().as_deref() {
            report.checks.push(Check { why: Some(why.clone()), ..check("bridge", false) });
        }
        report
    }

    fn ended_thread(&self) -> Option<Check> {
        let failed = |name| Check { why: Some(format!("the {name} thread has ended")), ..check("threads", false) };
        self.ended_thread.get().map(failed)
    }

    fn stuck_slots(&self) -> Option<Check> {
        let count = self.stuck_slots.load(Ordering::Relaxed);
        let why = || format!("this node cannot serve the rooms of {count} slots; restart it");
        (count > 0).then(|| Check { why: Some(why()), ..check("slots", false) })
    }

    /// A report of the check `store_open`, followed by `checks`.
    fn with_store(&self, checks: impl IntoIterator<Item = Check>) -> Report {
        let trouble = self.store.load_full();
        let mut report = report(checks);
        report.ok &= trouble.as_ref().is_none_or(|trouble| trouble.is_served);
        let why = trouble.as_ref().map(|trouble| trouble.why.clone());
        report.checks.insert(0, Check { why, ..check("store_open", trouble.is_none()) });
        report
    }

    fn millis(&self, now: Instant) -> u64 {
        u64::try_from(now.saturating_duration_since(self.start).as_millis()).unwrap_or(u64::MAX)
    }
}

fn check(name: &str, ok: bool) -> Check {
    Check { name: name.to_owned(), ok, why: None }
}

fn report(checks: impl IntoIterator<Item = Check>) -> Report {
    let checks: Vec<Check> = checks.into_iter().collect();
    Report { ok: checks.iter().all(|check| check.ok), checks }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn an_ended_thread_fails_liveness_and_readiness() {
        let health = Health::new(&[], clock::now());
        health.set_store(None);
        [Condition::Listening, Condition::Joined].into_iter().for_each(|condition| health.set(condition, true));
        assert!(health.live(clock::now()).ok && health.ready().ok);
        health.note_ended_thread("backend");
        for Report { ok, checks } in [health.live(clock::now()), health.ready()] {
            assert_eq!((ok, checks.last().unwrap().why.as_deref()), (false, Some("the backend thread has ended")));
        }
    }
}

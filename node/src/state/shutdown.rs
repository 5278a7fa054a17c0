//! Graceful shutdown state: whether a shutdown was requested, how urgent it is, and its progress.
//!
//! Invariants: urgency only rises, and a repeated request changes nothing. Only `reaches` waits.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::forwarding::ForwardCounts;

/// How quickly the node shuts down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// No shutdown was requested.
    #[default]
    None,
    /// Connections are drained at the configured pace.
    Paced,
    /// Connections are closed at once; slots are handed over.
    AtOnce,
    /// The node also skips the slot handover, and the replicas take over.
    Abandoned,
}

impl Urgency {
    /// The urgency after one more signal.
    pub(crate) fn next(self) -> Urgency {
        match self {
            Urgency::None => Urgency::Paced,
            Urgency::Paced => Urgency::AtOnce,
            Urgency::AtOnce | Urgency::Abandoned => Urgency::Abandoned,
        }
    }
}

/// The phase of a graceful shutdown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DrainState {
    /// No shutdown is in progress.
    #[default]
    Serving,
    /// The readiness probe fails, so load balancers stop sending new clients.
    Announced,
    /// New sessions are refused, and existing connections are being closed.
    Closing,
    /// Other nodes are taking over the slots.
    HandingOver,
    /// The store is being flushed.
    Storing,
}

impl DrainState {
    /// The phase's name in JSON and in logs.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            DrainState::Serving => "serving",
            DrainState::Announced => "announced",
            DrainState::Closing => "closing",
            DrainState::HandingOver => "handing_over",
            DrainState::Storing => "storing",
        }
    }
}

/// The progress of a graceful shutdown, at most one second old.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct DrainReport {
    /// The current phase.
    pub(crate) state: DrainState,
    /// The number of connections when the drain began.
    pub(crate) total: u64,
    /// The number of connections still open.
    pub(crate) remaining: u64,
    /// The number of connections closed in the last second.
    pub(crate) rate: u64,
    /// The estimated milliseconds until the last connection is closed.
    pub(crate) eta_ms: u64,
    /// The number of slots not yet handed over. Null if they were not counted.
    pub(crate) slots: Option<u32>,
}

/// The shutdown request and the drain's progress, shared by all threads.
#[derive(Debug, Default)]
pub(crate) struct Shutdown {
    urgency: watch::Sender<Urgency>,
    /// Number of connections that the drain has disconnected.
    disconnected: AtomicUsize,
    report: Mutex<DrainReport>,
    refuses_sessions: AtomicBool,
    drain_ended: CancellationToken,
    reuse_ended: CancellationToken,
    port_closed: CancellationToken,
    forwarded: ForwardCounts,
}

impl Shutdown {
    /// Raises the urgency to at least `urgency`, and logs `why` as the cause.
    pub(crate) fn request(&self, urgency: Urgency, why: &str) {
        let raised = self.urgency.send_if_modified(|now| {
            let raised = *now < urgency;
            *now = (*now).max(urgency);
            raised
        });
        match urgency {
            _ if !raised => {}
            Urgency::None => {}
            Urgency::Paced => tracing::info!(why, "asked to stop: graceful shutdown begins"),
            Urgency::AtOnce => tracing::warn!(why, "asked to stop sooner: closing all connections now"),
            Urgency::Abandoned => tracing::warn!(why, "asked to stop now: skipping the slot handover"),
        }
    }

    /// Raises the urgency by one step.
    pub(crate) fn escalate(&self, why: &str) {
        self.request(self.urgency().next(), why);
    }

    pub(crate) fn urgency(&self) -> Urgency {
        *self.urgency.borrow()
    }

    /// Completes when the urgency is at least `urgency`. Cancel safe.
    pub(crate) async fn reaches(&self, urgency: Urgency) {
        // Waiting cannot fail, because the sender lives as long as `self`.
        let _ = self.urgency.subscribe().wait_for(|now| *now >= urgency).await;
    }

    /// Refuses new sessions from now on.
    pub(crate) fn stop_accepting(&self) {
        self.refuses_sessions.store(true, Ordering::Release);
    }

    pub(crate) fn is_accepting(&self) -> bool {
        !self.refuses_sessions.load(Ordering::Acquire)
    }

    /// Cancelled at the end of a drain. Requests forwarded to other nodes must then finish, and new publishes are
    /// refused.
    pub(crate) fn last_call(&self) -> &CancellationToken {
        &self.drain_ended
    }

    /// Cancelled to close the idle HTTP connections before the application of `starling start` gets its signal. A proxy
    /// would otherwise send a request on one of them after the application has exited.
    pub(crate) fn reuse_ended(&self) -> &CancellationToken {
        &self.reuse_ended
    }

    /// Cancelled when the client port closes because the application of `starling start` stops. Closing is better than
    /// an error page, because a proxy retries a refused connection but passes an error page on to the user.
    pub(crate) fn port_closed(&self) -> &CancellationToken {
        &self.port_closed
    }

    /// The forwarded requests and WebSockets in progress.
    pub(crate) fn carried(&self) -> &ForwardCounts {
        &self.forwarded
    }

    /// Adds to the count of connections that the drain has disconnected.
    pub(crate) fn add_disconnected(&self, told: usize) {
        self.disconnected.fetch_add(told, Ordering::Relaxed);
    }

    /// Number of connections that the drain has disconnected so far.
    pub(crate) fn disconnected(&self) -> usize {
        self.disconnected.load(Ordering::Relaxed)
    }

    pub(crate) fn report(&self) -> DrainReport {
        self.report.lock().clone()
    }

    pub(crate) fn update_report(&self, change: impl FnOnce(&mut DrainReport)) {
        change(&mut self.report.lock());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_signal_is_more_urgent_than_the_one_before() {
        let shutdown = Shutdown::default();
        let seen: Vec<Urgency> = (0..4)
            .map(|_| {
                shutdown.escalate("a test");
                shutdown.urgency()
            })
            .collect();
        assert_eq!(seen, [Urgency::Paced, Urgency::AtOnce, Urgency::Abandoned, Urgency::Abandoned]);
    }

    #[test]
    fn a_less_urgent_request_changes_nothing() {
        let shutdown = Shutdown::default();
        shutdown.request(Urgency::AtOnce, "a test");
        shutdown.request(Urgency::Paced, "a test");
        assert_eq!(shutdown.urgency(), Urgency::AtOnce);
    }
}

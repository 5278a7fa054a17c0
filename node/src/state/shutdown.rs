//! That this node is asked to stop, how urgently, and how far it is.
//!
//! Invariants: urgency only rises; whoever asks again for what was asked already changes nothing; nothing here waits but
//! who wants to.

use std::sync::{
    Mutex, PoisonError,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::forwarding::Carried;

/// How a stop is to go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// Not at all.
    #[default]
    None,
    /// As configured.
    Paced,
    /// Connections are closed at once; slots are handed over.
    AtOnce,
    /// Slots are not waited for either: their other copies take over.
    Abandoned,
}

impl Urgency {
    /// What one more signal makes of it.
    pub(crate) fn next(self) -> Urgency {
        match self {
            Urgency::None => Urgency::Paced,
            Urgency::Paced => Urgency::AtOnce,
            Urgency::AtOnce | Urgency::Abandoned => Urgency::Abandoned,
        }
    }
}

/// How far a stop is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrainState {
    /// There is none.
    #[default]
    Serving,
    /// Nobody is sent here any more who asks for readiness.
    Announced,
    /// New sessions are refused, connections told to leave.
    Closing,
    /// Other nodes take over slots.
    HandingOver,
    /// The store is written.
    Storing,
}

impl DrainState {
    /// The word in JSON and in logs.
    pub fn as_str(self) -> &'static str {
        match self {
            DrainState::Serving => "serving",
            DrainState::Announced => "announced",
            DrainState::Closing => "closing",
            DrainState::HandingOver => "handing_over",
            DrainState::Storing => "storing",
        }
    }
}

/// A stop, as of at most a second ago.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DrainReport {
    /// How far it is.
    pub state: DrainState,
    /// Connections when it began.
    pub total: u64,
    /// Connections that are left.
    pub remaining: u64,
    /// Those that were told to leave in the last second.
    pub rate: u64,
    /// Milliseconds until the last one is told.
    pub eta_ms: u64,
    /// Slots that no other node has yet; `None` if they were not counted.
    pub slots: Option<u32>,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Departure {
    urgency: watch::Sender<Urgency>,
    /// Connections that were told to leave.
    told: AtomicUsize,
    report: Mutex<DrainReport>,
    refuses_sessions: AtomicBool,
    last_call: CancellationToken,
    carried: Carried,
}

impl Departure {
    /// At least so urgent from now on, because of `why`.
    pub(crate) fn ask(&self, urgency: Urgency, why: &str) {
        let raised = self.urgency.send_if_modified(|now| {
            let raised = *now < urgency;
            *now = (*now).max(urgency);
            raised
        });
        match urgency {
            _ if !raised => {}
            Urgency::None => {}
            Urgency::Paced => tracing::info!(why, "asked to stop"),
            Urgency::AtOnce => tracing::warn!(why, "asked to stop sooner: connections are closed at once"),
            Urgency::Abandoned => tracing::warn!(why, "asked to stop now: slots are not waited for"),
        }
    }

    /// One step more urgent.
    pub(crate) fn press(&self, why: &str) {
        self.ask(self.urgency().next(), why);
    }

    /// How urgent it is.
    pub(crate) fn urgency(&self) -> Urgency {
        *self.urgency.borrow()
    }

    /// Completes when it is at least so urgent. Cancel safe.
    pub(crate) async fn reaches(&self, urgency: Urgency) {
        // The sender lives as long as `self`.
        let _ = self.urgency.subscribe().wait_for(|now| *now >= urgency).await;
    }

    /// Refuses new sessions from now on.
    pub(crate) fn stop_accepting(&self) {
        self.refuses_sessions.store(true, Ordering::Release);
    }

    /// Whether new sessions are accepted.
    pub(crate) fn is_accepting(&self) -> bool {
        !self.refuses_sessions.load(Ordering::Acquire)
    }

    /// Cancelled when what is carried for other nodes has to come to its end.
    pub(crate) fn last_call(&self) -> &CancellationToken {
        &self.last_call
    }

    /// The forwarded requests and WebSockets in progress.
    pub(crate) fn carried(&self) -> &Carried {
        &self.carried
    }

    /// So many more connections were told to leave.
    pub(crate) fn note_told(&self, told: usize) {
        self.told.fetch_add(told, Ordering::Relaxed);
    }

    /// Connections that were told to leave until now.
    pub(crate) fn told(&self) -> usize {
        self.told.load(Ordering::Relaxed)
    }

    /// How far it is.
    pub(crate) fn report(&self) -> DrainReport {
        self.report.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Changes what is said about it.
    pub(crate) fn note(&self, change: impl FnOnce(&mut DrainReport)) {
        change(&mut self.report.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_signal_is_more_urgent_than_the_one_before() {
        let departure = Departure::default();
        let seen: Vec<Urgency> = (0..4)
            .map(|_| {
                departure.press("a test");
                departure.urgency()
            })
            .collect();
        assert_eq!(seen, [Urgency::Paced, Urgency::AtOnce, Urgency::Abandoned, Urgency::Abandoned]);
    }

    #[test]
    fn asking_again_for_less_changes_nothing() {
        let departure = Departure::default();
        departure.ask(Urgency::AtOnce, "a test");
        departure.ask(Urgency::Paced, "a test");
        assert_eq!(departure.urgency(), Urgency::AtOnce);
    }
}

//! That this node is asked to stop, how urgently, and how far it is.
//!
//! Invariants: urgency only rises; whoever asks again for what was asked already changes nothing; nothing here waits but
//! who wants to.

use std::sync::{
    Mutex, PoisonError,
    atomic::{AtomicUsize, Ordering},
};

use tokio::sync::watch;

use crate::api::DrainReport;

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

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Departure {
    urgency: watch::Sender<Urgency>,
    /// Connections that were told to leave.
    told: AtomicUsize,
    report: Mutex<DrainReport>,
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

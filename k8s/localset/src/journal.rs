//! The log of pod events, like `kubectl get events`, and the list of faults that fail a trial.
//!
//! Invariants: every entry is printed immediately; the newest [`KEPT`] entries and all faults are retained.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The number of entries that are retained for `status`.
const KEPT: usize = 200;

/// The events and faults of one cluster.
pub(crate) struct Journal {
    begun: Instant,
    entries: RefCell<VecDeque<String>>,
    faults: RefCell<Vec<String>>,
}

impl Journal {
    /// Creates an empty journal.
    pub(crate) fn new() -> Journal {
        Journal { begun: Instant::now(), entries: RefCell::default(), faults: RefCell::default() }
    }

    /// The time since the cluster started.
    pub(crate) fn age(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Records an event of the pod or component `who`.
    pub(crate) fn event(&self, who: &str, what: &str) {
        let entry = format!("{:7.1} s  {who}: {what}", self.begun.elapsed().as_secs_f64());
        println!("{entry}");
        let mut entries = self.entries.borrow_mut();
        entries.push_back(entry);
        if entries.len() > KEPT {
            entries.pop_front();
        }
    }

    /// Records an event that must not occur in a correct run.
    pub(crate) fn fault(&self, who: &str, what: &str) {
        self.event(who, &format!("FAULT: {what}"));
        self.faults.borrow_mut().push(format!("{who}: {what}"));
    }

    /// The newest entries, oldest first.
    pub(crate) fn last(&self, count: usize) -> Vec<String> {
        let entries = self.entries.borrow();
        entries.iter().skip(entries.len().saturating_sub(count)).cloned().collect()
    }

    /// All recorded faults.
    pub(crate) fn faults(&self) -> Vec<String> {
        self.faults.borrow().clone()
    }
}

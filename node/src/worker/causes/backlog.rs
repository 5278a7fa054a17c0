//! Decides when the operations of this node's own workers must wait for those that are arriving from other instances.
//! It reads no clock.
//!
//! After this node has stalled, the links from other instances have a backlog of operations. They process it slowly,
//! because they wait for each other to keep causal order. A new operation of this instance would overtake that backlog.
//! An idle node's timers fire too rarely to detect a short stall, so any `STALL_MIN` without input is treated as a
//! stall.
//!
//! Invariant: a worker waits for at most [`PRECEDENCE`] at a time, and not at all while operations arrive steadily.

use std::time::{Duration, Instant};

/// If the links of other instances have had no input for this long, this node assumes that it may have stalled.
const STALL_MIN: Duration = Duration::from_millis(20);
const PRECEDENCE: Duration = Duration::from_millis(50);
/// The links of other instances count as having processed their backlog once none has been busy for this long.
pub(super) const QUIET: Duration = Duration::from_millis(1);
/// After a stall of this node, the packets that have queued up in the kernel begin to reach their links within this
/// time.
const RECEIVE_TIME: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
pub(super) struct Backlog {
    busy_links: usize,
    /// When the link of another instance last began or finished processing input.
    active_at: Option<Instant>,
    unread_until: Option<Instant>,
    precedes_until: Option<Instant>,
}

impl Backlog {
    pub(super) fn note_link(&mut self, is_busy: bool, now: Instant) {
        if self.active_at.replace(now).is_none_or(|at| now >= at + STALL_MIN) {
            self.begin(now);
        }
        self.busy_links = if is_busy { self.busy_links + 1 } else { self.busy_links.saturating_sub(1) };
    }

    /// Starts a period of `PRECEDENCE` in which the operations of this node's own workers wait while operations from
    /// other instances are being processed.
    pub(super) fn begin(&mut self, now: Instant) {
        self.precedes_until = Some(now + PRECEDENCE);
    }

    /// Records a stall of this node, detected by a timer that fired late. Packets of other nodes may still be unread in
    /// the kernel.
    pub(super) fn note_stall(&mut self, now: Instant) {
        self.begin(now);
        self.unread_until = Some(now + RECEIVE_TIME);
    }

    /// The latest time until which the operations of this node's own workers wait, so that they do not overtake a
    /// backlog from other instances. `None` if they need not wait.
    pub(super) fn precedes_until(&self, now: Instant) -> Option<Instant> {
        let is_active = self.busy_links > 0 || self.active_at.is_some_and(|at| now < at + QUIET);
        let may_be_unread = self.unread_until.is_some_and(|until| now < until);
        self.precedes_until.filter(|until| (is_active || may_be_unread) && now < *until)
    }
}

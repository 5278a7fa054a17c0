//! Decides how long a draining node waits for the handover of its slots: for as long as the handover advances.

use std::time::{Duration, Instant};

use super::Handover;

/// Detects when a draining node's handover of its slots has stalled.
#[derive(Debug)]
pub struct HandoverWatch {
    timeout: Duration,
    fewest_held: u32,
    progress: u64,
    advanced_at: Instant,
}

impl HandoverWatch {
    /// A watch that reports a stall after `timeout` without progress.
    pub fn new(timeout: Duration, now: Instant) -> HandoverWatch {
        HandoverWatch { timeout, fewest_held: u32::MAX, progress: 0, advanced_at: now }
    }

    /// Takes the latest totals of all shards, and returns whether the handover has stalled. It advances when fewer
    /// slots are held than ever before, or when any node copies history: the replicas that this node waits for may be
    /// queued behind those of another draining node.
    pub fn has_stalled(&mut self, handover: Handover, now: Instant) -> bool {
        if handover.held < self.fewest_held || handover.progress > self.progress {
            (self.fewest_held, self.progress) = (handover.held.min(self.fewest_held), handover.progress);
            self.advanced_at = now;
        }
        now.saturating_duration_since(self.advanced_at) >= self.timeout
    }
}

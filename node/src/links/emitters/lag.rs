//! Decides whether emitters wait for another node. It performs no I/O and reads no clock.
//!
//! Invariants:
//! - A node's late confirmations use up a budget of time. Emitters then go on without it until the budget is full again.
//! - A node that works off a large burst in good time slows emitters down, so that its queue does not overflow.

use std::time::{Duration, Instant};

/// A confirmation within this time uses none of the budget.
const PROMPT: Duration = Duration::from_millis(10);
const BUDGET: Duration = Duration::from_millis(500);
/// The budget grows by one part in so many of the time that passes.
const REFILL_DIVISOR: u32 = 10;
/// The same as for a worker's link.
const SILENT_AFTER: Duration = Duration::from_millis(1_500);
/// Half of what an outbox holds.
const BURST_BYTES: usize = 32 << 20;
const BURST_AGE_MAX: Duration = Duration::from_secs(10);

/// How well a node keeps up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    /// Emitters wait for the node.
    Awaited,
    /// They wait only while too few other nodes have their batch.
    Lagging,
    /// They do not wait.
    Silent,
}

/// The timing of one node's confirmations.
pub(super) struct Lag {
    budget: Duration,
    is_lagging: bool,
    updated_at: Instant,
    replied_at: Instant,
}

impl Lag {
    pub(super) fn new(now: Instant) -> Lag {
        Lag { budget: BUDGET, is_lagging: false, updated_at: now, replied_at: now }
    }

    pub(super) fn note_reply(&mut self, now: Instant) {
        self.replied_at = now;
    }

    /// Accounts for the time since the last call, during which the oldest unconfirmed batch was one queued at `oldest`.
    pub(super) fn update(&mut self, oldest: Option<Instant>, queued_bytes: usize, now: Instant) -> Pace {
        let (oldest, since) = (oldest.unwrap_or(now), std::mem::replace(&mut self.updated_at, now));
        let late = now.saturating_duration_since(since.max(oldest + PROMPT));
        self.budget = (self.budget + (now - since) / REFILL_DIVISOR).saturating_sub(late).min(BUDGET);
        self.is_lagging = if self.is_lagging { self.budget < BUDGET } else { self.budget.is_zero() };
        let is_burst = queued_bytes > BURST_BYTES && now < oldest + BURST_AGE_MAX;
        if now >= oldest.max(self.replied_at) + SILENT_AFTER {
            Pace::Silent
        } else if self.is_lagging && !is_burst {
            Pace::Lagging
        } else {
            Pace::Awaited
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    /// Confirms one batch after another, each after so many milliseconds, and returns the pace at the last one.
    fn confirm(lag: &mut Lag, delays: &[u64], queued_bytes: usize) -> Pace {
        delays.iter().fold(Pace::Awaited, |_, delay| {
            let (queued_at, now) = (lag.updated_at, lag.updated_at + Duration::from_millis(*delay));
            lag.note_reply(now);
            lag.update(Some(queued_at), queued_bytes, now)
        })
    }

    #[test]
    fn a_node_counts_as_lagging_after_sustained_delays_and_until_it_has_long_replied_in_time() {
        let mut lag = Lag::new(clock::now());
        assert_eq!(confirm(&mut lag, &[10; 1_000], 0), Pace::Awaited);
        assert_eq!(confirm(&mut lag, &[300], 0), Pace::Awaited);
        assert_eq!(confirm(&mut lag, &[300], 0), Pace::Lagging);
        assert_eq!(confirm(&mut lag, &[10; 499], 0), Pace::Lagging);
        assert_eq!(confirm(&mut lag, &[10], 0), Pace::Awaited);
    }

    #[test]
    fn a_burst_is_slowed_down_unless_the_node_is_far_behind_or_silent() {
        let mut lag = Lag::new(clock::now());
        assert_eq!(confirm(&mut lag, &[9_000], BURST_BYTES + 1), Pace::Awaited);
        assert_eq!(confirm(&mut lag, &[10_000], BURST_BYTES + 1), Pace::Lagging);
        let now = lag.updated_at;
        assert_eq!(lag.update(Some(now), BURST_BYTES + 1, now + SILENT_AFTER), Pace::Silent);
    }
}

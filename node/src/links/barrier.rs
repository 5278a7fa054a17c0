//! Decides when a link waits for the shards to apply its bulk operations.
//!
//! Each shard reports the joins, leaves and disconnects of a bulk operation to the workers of its sockets. Without a wait,
//! another shard could deliver the link's next event first. A handler that this event triggers would then see a socket in
//! rooms that it has left.
//!
//! Invariant: the waits take a bounded share of a link's time. Busy shards thus do not limit the link to one operation
//! for each iteration of their event loops.

use std::time::{Duration, Instant};

use crate::runtime::{
    clock,
    rate::{Bucket, Rate},
};

/// How long a link may wait for the shards to apply its bulk operations, in microseconds: per second, and in a burst.
const MICROS_PER_SECOND: u64 = 250_000;
const BURST_MICROS: u64 = 1_000_000;
/// Each wait for the shards to apply a bulk operation counts as at least this long against the link's time budget. The
/// reason is that even a short wait ends a batch: unlimited short waits would make a long loop of joins and emits five
/// times slower.
const CHARGE_MIN: Duration = Duration::from_millis(1);
/// A link may spend only a share of its time waiting for the shards to apply its bulk operations. One wait counts as at
/// most this long, so that a single stall of this node does not use up that share.
const CHARGE_MAX: Duration = Duration::from_millis(50);

/// Decides whether one link waits for the shards to apply its bulk joins, leaves and disconnects before its next
/// command.
pub(super) struct Barrier {
    /// Limits the share of time that the link spends waiting for the shards. `None` for a link that never waits.
    rate: Option<Rate>,
    allowance: Bucket,
    /// Whether the link must wait after it next sends its batches to the shards, because they include a bulk operation.
    is_due: bool,
}

impl Barrier {
    pub(super) fn new(is_needed: bool) -> Barrier {
        let rate = Rate::per_second(MICROS_PER_SECOND, BURST_MICROS).filter(|_| is_needed);
        Barrier { rate, allowance: Bucket::default(), is_due: false }
    }

    /// Records that a shard will receive a bulk operation. Returns false if the link should wait for it to be applied,
    /// but has used up its time budget for waiting.
    pub(super) fn note_bulk(&mut self, now: Instant) -> bool {
        let Some(rate) = self.rate else { return true };
        self.is_due |= self.allowance.wait(rate, 1, now).is_zero();
        self.is_due
    }

    pub(super) fn is_due(&self) -> bool {
        self.is_due
    }

    /// Returns whether the link must wait for the shards to apply the batches just sent, and resets that flag. Call
    /// [`Barrier::charge`] after the wait.
    pub(super) fn take_due(&mut self) -> bool {
        std::mem::take(&mut self.is_due)
    }

    pub(super) fn charge(&mut self, began: Instant, now: Instant) {
        if let Some(rate) = self.rate {
            self.allowance.charge(rate, clock::micros((now - began).clamp(CHARGE_MIN, CHARGE_MAX)), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_with_endless_bulk_operations_waits_for_about_a_quarter_of_the_time() {
        let (mut barrier, start) = (Barrier::new(true), clock::now());
        let (mut now, mut waited, turn) = (start, Duration::ZERO, Duration::from_millis(5));
        while now < start + Duration::from_secs(100) {
            assert_eq!(barrier.note_bulk(now), barrier.is_due());
            if barrier.take_due() {
                barrier.charge(now, now + turn);
                waited += turn;
            }
            now += turn;
        }
        assert!((25..=26).contains(&waited.as_secs()), "{waited:?}");
    }

    #[test]
    fn the_time_budget_allows_a_burst_of_a_thousand_short_waits() {
        let (mut barrier, now, mut waits) = (Barrier::new(true), clock::now(), 0);
        for _ in 0..2_000 {
            barrier.note_bulk(now);
            if barrier.take_due() {
                barrier.charge(now, now);
                waits += 1;
            }
        }
        assert_eq!(waits, 1_000);
    }

    #[test]
    fn a_link_that_needs_no_barrier_never_waits() {
        let mut barrier = Barrier::new(false);
        assert!(barrier.note_bulk(clock::now()) && !barrier.is_due());
    }
}

//! Rate limiting with the generic cell rate algorithm (ITU-T I.371). A token bucket is stored as the instant at which
//! it is full again.
//!
//! Invariants: in any period `t`, a bucket grants at most `burst + t / unit` units. A refused request consumes nothing.

use std::time::{Duration, Instant};

/// A sustained rate and a burst size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rate {
    /// Time to replenish one unit.
    unit: Duration,
    /// Time to replenish a whole burst.
    burst: Duration,
}

impl Rate {
    /// A rate of `count` units per second with the given burst. Returns `None`, meaning no limit, if `count` is 0.
    pub(crate) fn per_second(count: u64, burst: u64) -> Option<Rate> {
        let nanos = 1_000_000_000_u64.checked_div(count)?;
        let burst = Duration::from_nanos(nanos.saturating_mul(burst));
        Some(Rate { unit: Duration::from_nanos(nanos), burst })
    }

    /// The time in which `count` units are replenished.
    fn cost(self, count: u64) -> Duration {
        let unit = u64::try_from(self.unit.as_nanos()).unwrap_or(u64::MAX);
        Duration::from_nanos(unit.saturating_mul(count))
    }

    /// A rate of `count` units per minute, all of which may be used at once. Returns `None` if `count` is 0.
    pub(crate) fn per_minute(count: u64) -> Option<Rate> {
        let nanos = 60_000_000_000_u64.checked_div(count)?;
        Some(Rate { unit: Duration::from_nanos(nanos), burst: Duration::from_nanos(nanos.saturating_mul(count)) })
    }
}

/// A token bucket, initially full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bucket {
    full_at: Option<Instant>,
}

impl Bucket {
    /// Takes `count` units if they are available, and returns whether it did.
    pub(crate) fn take(&mut self, rate: Rate, count: u64, now: Instant) -> bool {
        let cost = rate.cost(count);
        let Some(full_at) = self.full_at.map_or(now, |at| at.max(now)).checked_add(cost) else { return false };
        let fits = full_at - now <= rate.burst;
        if fits {
            self.full_at = Some(full_at);
        }
        fits
    }

    /// How long until `count` units are available. An amount beyond the burst waits for a full bucket.
    pub(crate) fn wait(&self, rate: Rate, count: u64, now: Instant) -> Duration {
        let debt = self.full_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
        debt.saturating_add(rate.cost(count).min(rate.burst)).saturating_sub(rate.burst)
    }

    /// Takes `count` units for which the caller has waited.
    pub(crate) fn charge(&mut self, rate: Rate, count: u64, now: Instant) {
        self.full_at = self.full_at.map_or(now, |at| at.max(now)).checked_add(rate.cost(count));
    }

    /// Whether the bucket is full, and so equivalent to a new one.
    pub(crate) fn is_full(&self, now: Instant) -> bool {
        self.full_at.is_none_or(|at| at <= now)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::runtime::clock;

    #[test]
    fn a_burst_passes_at_once_and_then_the_rate() {
        let (rate, start) = (Rate::per_second(10, 3).unwrap(), clock::now());
        let mut bucket = Bucket::default();
        let at = |ms| start + Duration::from_millis(ms);
        let taken: Vec<bool> =
            [0, 0, 0, 0, 99, 100, 101, 200, 1_000, 1_000, 1_000, 1_000].map(|ms| bucket.take(rate, 1, at(ms))).into();
        let f = false;
        assert_eq!(taken, [true, true, true, f, f, true, f, true, true, true, true, f]);
        assert!(!bucket.is_full(at(1_299)) && bucket.is_full(at(1_300)));
    }

    #[test]
    fn no_rate_is_no_limit_and_what_exceeds_a_burst_never_passes() {
        assert_eq!(Rate::per_second(0, 10), None);
        let mut bucket = Bucket::default();
        assert!(!bucket.take(Rate::per_second(10, 3).unwrap(), 4, clock::now()));
        let (largest, now) = (Rate::per_second(1, u64::MAX).unwrap(), clock::now());
        assert!(bucket.take(largest, u64::MAX, now) && !bucket.take(largest, 1, now), "the cost overflowed");
    }

    proptest! {
        #[test]
        fn over_any_stretch_no_more_passes_than_burst_and_rate(
            steps in prop::collection::vec((0..50u64, 1..5u64), 1..200), per_second in 1..200u64, burst in 5..50u64,
        ) {
            let (rate, start) = (Rate::per_second(per_second, burst).unwrap(), clock::now());
            let (mut bucket, mut ms, mut passed) = (Bucket::default(), 0, 0);
            for (wait, count) in steps {
                ms += wait;
                if bucket.take(rate, count, start + Duration::from_millis(ms)) {
                    passed += count;
                }
                prop_assert!(passed <= burst + ms * per_second / 1_000 + 1);
            }
        }
    }
}

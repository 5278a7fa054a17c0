//! Tracks the queueing delay of this instance's workers, and decides whether it shows an overload. It performs no I/O.
//!
//! Invariant: a worker counts as overloaded only if it keeps handling packets while the delay is high. One long
//! computation that blocks it is therefore no overload.

use std::{collections::VecDeque, time::Duration};

use crate::{state::motive::Motive, worker::link::wait::BEHIND};

/// The number of consecutive samples, one per second, for which the queueing delay must be high to count as an
/// overload.
const SUSTAINED: usize = 5;
/// The number of samples from which the trend of the queueing delay is computed.
const TREND: usize = 10;
/// The least growth of the queueing delay over `TREND` samples that does not count as noise.
const CHANGE_MIN: Duration = Duration::from_millis(250);
/// Below this queueing delay, an instance can take more clients.
const CALM: Duration = Duration::from_millis(250);

/// Recent samples of the queueing delay of one instance's workers, from which an overload is detected.
#[derive(Debug, Default)]
pub(super) struct Gauge {
    /// The last samples of the queueing delay, oldest first. A sample below `CALM` or a blocked worker clears them.
    waits: VecDeque<Duration>,
    latest: Duration,
    /// For how many consecutive samples, one per second, the queueing delay has been at least `BEHIND` (one second).
    behind_s: u64,
    /// The time since this node began to disconnect clients. `None` once the workers have handled the packets that were
    /// queued before then.
    since_move: Option<Duration>,
}

impl Gauge {
    /// Records one sample: the longest queueing delay among the workers, and whether the worker with that delay is
    /// blocked.
    pub(super) fn sample(&mut self, wait: Duration, is_blocked: bool) {
        self.latest = wait;
        self.behind_s = if wait >= BEHIND { self.behind_s + 1 } else { 0 };
        self.since_move = self.since_move.map(|time| time + Duration::from_secs(1)).filter(|time| *time <= wait);
        if wait < CALM || is_blocked || self.since_move.is_some() {
            return self.waits.clear();
        }
        if self.waits.len() == TREND {
            self.waits.pop_front();
        }
        self.waits.push_back(wait);
    }

    pub(super) fn is_calm(&self) -> bool {
        self.latest < CALM
    }

    pub(super) fn behind_s(&self) -> u64 {
        self.behind_s
    }

    /// For how many of the latest samples in a row the queueing delay was at least `BEHIND`.
    fn samples_behind(&self) -> usize {
        self.waits.iter().rev().take_while(|wait| **wait >= BEHIND).count()
    }

    /// Whether the queueing delay has stayed at or above `CALM` for `SUSTAINED` samples, and is now higher than in the
    /// first of them.
    pub(super) fn is_rising(&self) -> bool {
        self.waits.iter().nth_back(SUSTAINED - 1).is_some_and(|earlier| self.latest > *earlier)
    }

    pub(super) fn is_growing(&self) -> bool {
        // Compare the older and the newer half of the samples by their minimum, which a single slow handler does not
        // raise.
        let least = |skip| self.waits.iter().skip(skip).take(TREND / 2).min().copied().unwrap_or_default();
        self.samples_behind() == TREND
            && least(TREND / 2) >= least(0) + CHANGE_MIN / 2
            && self.latest > least(TREND / 2)
    }

    pub(super) fn overload(&self, ping_timeout: Duration) -> Option<Motive> {
        if self.latest > ping_timeout && self.is_growing() {
            Some(Motive::Backlog)
        } else {
            (self.samples_behind() >= SUSTAINED).then_some(Motive::Wait)
        }
    }

    /// Discards the samples, because this node begins to disconnect clients. New samples are ignored until the packets
    /// that are already queued have been handled, because their delay still grows.
    pub(super) fn restart(&mut self) {
        self.since_move = Some(Duration::ZERO);
        self.waits.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The overload that is detected after each sample. A sample is a queueing delay in milliseconds, and whether the
    /// worker is blocked.
    fn findings(samples: impl Iterator<Item = (u64, bool)>) -> Vec<Option<Motive>> {
        let mut gauge = Gauge::default();
        let find = |(ms, is_blocked)| {
            gauge.sample(Duration::from_millis(ms), is_blocked);
            gauge.overload(Duration::from_secs(20))
        };
        samples.map(find).collect()
    }

    #[test]
    fn a_growing_queueing_delay_is_overload_after_five_seconds_and_a_backlog_beyond_the_ping_timeout() {
        let found = findings((0..100).map(|second| (second * 250, false)));
        let first = |motive| found.iter().position(|it| *it == Some(motive));
        assert_eq!((first(Motive::Wait), first(Motive::Backlog)), (Some(8), Some(81)));
    }

    #[test]
    fn after_a_rebalance_only_the_queueing_delay_of_later_packets_counts() {
        let mut gauge = Gauge::default();
        gauge.restart();
        let first = (1..100).find(|second| {
            gauge.sample(Duration::from_millis(21_000 + second * 250), false);
            gauge.overload(Duration::from_secs(20)).is_some()
        });
        assert_eq!(first, Some(33));
    }

    #[test]
    fn a_short_queueing_delay_counts_as_rising_only_if_it_persists_and_grows() {
        let rises = |waits: [u64; 6]| {
            let mut gauge = Gauge::default();
            for ms in waits {
                gauge.sample(Duration::from_millis(ms), false);
            }
            gauge.is_rising()
        };
        assert!(rises([240, 260, 280, 300, 320, 340]));
        assert!(!rises([220, 240, 260, 280, 300, 320]));
        assert!(!rises([900, 800, 700, 600, 500, 400]));
    }

    #[test]
    fn one_long_computation_is_no_overload() {
        let blocked = (0..60).map(|second| (second * 1_000, second >= 4));
        let catching_up = [(60_000, false), (30_000, false), (0, false)];
        assert!(findings(blocked.chain(catching_up)).iter().all(Option::is_none));
    }

    #[test]
    fn computations_that_follow_each_other_are_no_overload() {
        let samples = (0..300).map(|second| (second * 500, second % 8 >= 4));
        assert!(findings(samples).iter().all(Option::is_none));
    }

    #[test]
    fn a_shrinking_or_constant_queueing_delay_is_no_backlog() {
        for step in [0, 300] {
            let found = findings((0..60).map(|second| (50_000 - second * step, false)));
            assert!(!found.contains(&Some(Motive::Backlog)), "{step}");
        }
    }
}

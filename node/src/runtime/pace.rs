//! Paces disconnects, so that clients reconnect to other nodes at a steady rate.
//!
//! Invariants:
//! - Disconnects are spread evenly over the window.
//! - After a late poll the pace rises by 25 % to catch up, so no second exceeds the planned rate by more than 50 %.
//! - Disconnects that could not be carried out stay due.

use std::time::{Duration, Instant};

/// The factor by which the disconnect rate may rise to catch up after a late call to `Pace::due`.
const CATCH_UP: f64 = 1.25;
/// At most this much of the time between two calls to `Pace::due` counts toward the disconnects allowed at once.
const LATE: Duration = Duration::from_millis(100);

/// Spreads disconnects evenly over a time window. The caller polls `due` for the number to perform.
#[derive(Debug)]
pub(crate) struct Pace {
    /// Connections per second.
    rate: f64,
    /// The number of disconnects that are scheduled but that `due` has not returned yet.
    owed: f64,
    /// The most disconnects that `due` may currently return at once.
    burst: f64,
    last_poll: Instant,
}

impl Pace {
    /// Spreads `total` disconnects over `window`, starting at `now`. With a zero window, all are due at once.
    pub(crate) fn new(total: usize, window: Duration, now: Instant) -> Pace {
        let rate = if window.is_zero() { f64::INFINITY } else { total as f64 / window.as_secs_f64() };
        Pace { rate, owed: 0.0, burst: 0.0, last_poll: now }
    }

    /// The planned rate, in connections per second.
    pub(crate) fn rate(&self) -> f64 {
        self.rate
    }

    /// Takes the number of disconnects that are due. Return unused ones with `give_back`.
    pub(crate) fn due(&mut self, now: Instant) -> usize {
        if self.rate.is_infinite() {
            return usize::MAX;
        }
        let passed = now.saturating_duration_since(self.last_poll);
        self.last_poll = now;
        self.owed += self.rate * passed.as_secs_f64();
        let quick = self.rate * CATCH_UP;
        let burst = self.burst + quick * passed.min(LATE).as_secs_f64();
        self.burst = burst.min(quick * LATE.as_secs_f64() + 1.0);
        let given = self.owed.min(self.burst).max(0.0).floor();
        self.owed -= given;
        self.burst -= given;
        // The value is a small non-negative integer, so the cast is exact.
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "see above")]
        let given = given as usize;
        given
    }

    /// Returns disconnects that were due but could not be carried out.
    pub(crate) fn give_back(&mut self, unused: usize) {
        if self.rate.is_finite() {
            self.owed += unused as f64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    /// Polls after each pause, and returns the time and result of each poll.
    fn given(pace: &mut Pace, begin: Instant, pauses: impl Iterator<Item = Duration>) -> Vec<(Duration, usize)> {
        let mut now = begin;
        let mut poll = |pause| {
            now += pause;
            (now - begin, pace.due(now))
        };
        pauses.map(&mut poll).collect()
    }

    fn most_in_a_second(given: &[(Duration, usize)]) -> usize {
        let within = |from: Duration| {
            let some = given.iter().filter(|(at, _)| *at >= from && *at < from + Duration::from_secs(1));
            some.map(|(_, number)| number).sum()
        };
        given.iter().map(|(at, _)| within(*at)).max().unwrap_or(0)
    }

    fn sum(given: &[(Duration, usize)]) -> usize {
        given.iter().map(|(_, number)| number).sum()
    }

    #[test]
    fn everything_is_due_when_the_window_ends_and_no_second_has_more_than_its_share() {
        let begin = clock::now();
        for (total, seconds) in [(1, 60), (7, 3), (333, 60), (1_000, 10), (10_000, 1)] {
            let mut pace = Pace::new(total, Duration::from_secs(seconds), begin);
            let pauses = (0..seconds * 20 + 2).map(|_| Duration::from_millis(50));
            let given = given(&mut pace, begin, pauses);
            assert!(sum(&given) >= total, "{total} in {seconds} s: {}", sum(&given));
            let most = usize::try_from((total as u64).div_ceil(seconds)).unwrap() + 1;
            assert!(most_in_a_second(&given) <= most, "{total} in {seconds} s: {}", most_in_a_second(&given));
        }
    }

    #[test]
    fn a_late_poll_catches_up_without_a_burst() {
        let begin = clock::now();
        let mut pace = Pace::new(1_000, Duration::from_secs(10), begin);
        let pauses = [Duration::from_secs(3)].into_iter().chain((0..240).map(|_| Duration::from_millis(50)));
        let given = given(&mut pace, begin, pauses);
        assert!(sum(&given) >= 1_000, "{}", sum(&given));
        assert!(most_in_a_second(&given) <= 150, "{}", most_in_a_second(&given));
    }

    #[test]
    fn returned_disconnects_are_due_again() {
        let begin = clock::now();
        let mut pace = Pace::new(100, Duration::from_secs(10), begin);
        assert_eq!(pace.due(begin + Duration::from_millis(100)), 1);
        pace.give_back(1);
        assert_eq!(pace.due(begin + Duration::from_millis(200)), 1);
        assert_eq!(pace.due(begin + Duration::from_millis(300)), 1, "the returned disconnect is due later");
    }

    #[test]
    fn without_a_window_everything_is_due() {
        let mut pace = Pace::new(5, Duration::ZERO, clock::now());
        assert_eq!(pace.due(clock::now()), usize::MAX);
    }
}

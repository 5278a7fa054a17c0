//! A circuit breaker for hook calls. An unavailable backend is not called for a while, then probed with one call.
//!
//! Invariants:
//! - The breaker opens only after consecutive failures, so one client cannot open it while others are served.
//! - While it is half open, one call is in flight at a time.
//! - Any reply closes it, and failures of calls that started before it opened do not keep it open.

use std::time::{Duration, Instant};

/// The number of consecutive failures that opens the breaker.
const FAILURES_MAX: u32 = 10;
/// How long the breaker stays open the first time. The pause doubles after each failed probe.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// The longest pause, which bounds how long a recovered backend goes unnoticed while calls arrive.
const PAUSE_MAX: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub(super) struct Breaker {
    state: State,
    failures: u32,
    pause: Duration,
    /// The number of times that the breaker has opened.
    round: u32,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct CallPermit {
    round: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// All calls are allowed.
    Closed,
    /// No calls are allowed until the given time.
    Open { until: Instant },
    /// One probe call is in flight, and other calls are refused.
    HalfOpen,
}

impl Breaker {
    pub(super) fn new() -> Breaker {
        Breaker { state: State::Closed, failures: 0, pause: FIRST_PAUSE, round: 0 }
    }

    pub(super) fn state(&self) -> State {
        self.state
    }

    /// Returns a permit if a call is allowed now. The caller must report the call's outcome.
    pub(super) fn try_acquire(&mut self, now: Instant) -> Option<CallPermit> {
        let permit = CallPermit { round: self.round };
        match self.state {
            State::Closed => Some(permit),
            State::Open { until } if until <= now => {
                self.state = State::HalfOpen;
                Some(permit)
            }
            State::Open { .. } | State::HalfOpen => None,
        }
    }

    /// Records that the backend replied, with any content, and closes the breaker.
    pub(super) fn handle_reply(&mut self) {
        *self = Breaker { round: self.round, ..Breaker::new() };
    }

    /// Records that a call found the backend unavailable.
    pub(super) fn handle_failure(&mut self, permit: CallPermit, now: Instant) {
        if permit.round != self.round {
            return;
        }
        self.failures += 1;
        if self.state == State::HalfOpen || self.failures >= FAILURES_MAX {
            self.open(now);
        }
    }

    fn open(&mut self, now: Instant) {
        self.round = self.round.wrapping_add(1);
        self.state = State::Open { until: now + self.pause };
        self.pause = (self.pause * 2).min(PAUSE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fail(breaker: &mut Breaker, now: Instant) {
        let permit = breaker.try_acquire(now).unwrap();
        breaker.handle_failure(permit, now);
    }

    fn open(now: Instant) -> Breaker {
        let mut breaker = Breaker::new();
        (0..FAILURES_MAX).for_each(|_| fail(&mut breaker, now));
        assert!(breaker.try_acquire(now).is_none());
        breaker
    }

    #[test]
    fn it_stays_closed_while_some_calls_succeed() {
        let now = crate::runtime::clock::now();
        let mut breaker = Breaker::new();
        for _ in 0..100 {
            (1..FAILURES_MAX).for_each(|_| fail(&mut breaker, now));
            breaker.handle_reply();
        }
        assert_eq!(breaker.state(), State::Closed);
    }

    #[test]
    fn half_open_allows_one_probe_whose_success_closes_it() {
        let now = crate::runtime::clock::now();
        let mut breaker = open(now);
        let later = now + FIRST_PAUSE;
        assert!(breaker.try_acquire(later).is_some() && breaker.try_acquire(later).is_none());
        breaker.handle_reply();
        assert!(breaker.try_acquire(later).is_some() && breaker.try_acquire(later).is_some());
    }

    #[test]
    fn calls_started_before_it_opened_do_not_keep_it_open() {
        let now = crate::runtime::clock::now();
        let mut breaker = Breaker::new();
        let old: Vec<CallPermit> = (0..100).filter_map(|_| breaker.try_acquire(now)).collect();
        let later = now + FIRST_PAUSE;
        old[..10].iter().for_each(|permit| breaker.handle_failure(*permit, now));
        assert!(breaker.try_acquire(later).is_some());
        old[10..].iter().for_each(|permit| breaker.handle_failure(*permit, later));
        assert_eq!(breaker.state(), State::HalfOpen);
    }

    #[test]
    fn each_failed_probe_doubles_the_pause_up_to_its_bound() {
        let mut now = crate::runtime::clock::now();
        let mut breaker = open(now);
        let mut pauses = Vec::new();
        for _ in 0..7 {
            let State::Open { until } = breaker.state() else { panic!("{:?}", breaker.state()) };
            pauses.push((until - now).as_millis());
            now = until;
            fail(&mut breaker, now);
        }
        assert_eq!(pauses, [250, 500, 1_000, 2_000, 4_000, 4_000, 4_000]);
    }
}

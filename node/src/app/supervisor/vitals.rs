//! The health of the application's processes, for the readiness probe and `starling status`.
//!
//! Invariants:
//! - One crash with a quick restart is no trouble, because requests wait meanwhile.
//! - Trouble fails readiness only if no other process serves this node's visitors.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::state::{NodeState, health::ApplicationTrouble};

/// The pause before a restart doubles from the first value to the second.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// The earlier crashes of a process that has served for this long are forgotten.
const STABLE_AFTER: Duration = Duration::from_secs(30);
/// So many crashes in a row are a loop, until a process has served for `OUTAGE`.
const CRASH_LOOP: u32 = 3;
const OUTAGE: Duration = Duration::from_secs(5);
/// In production, a process that hangs for this long is replaced.
const HANG_MAX: Duration = Duration::from_secs(300);
const STARTING: &str = "the application has not started yet";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// No process has served yet.
    New,
    Serving,
    Down,
    Hung,
}

/// The history of one runner.
pub(super) struct Vitals {
    state: State,
    since: Instant,
    crashes: u32,
}

impl Vitals {
    pub(super) fn new(state: State, now: Instant) -> Vitals {
        Vitals { state, since: now, crashes: 0 }
    }

    pub(super) fn observe(&mut self, state: State, now: Instant) {
        if self.has_been(State::Serving, STABLE_AFTER, now) {
            self.crashes = 0;
        }
        if state != self.state && (self.state, state) != (State::New, State::Down) {
            (self.state, self.since) = (state, now);
        }
    }

    /// Returns the pause before the next start.
    pub(super) fn note_crash(&mut self, now: Instant) -> Duration {
        self.observe(State::Down, now);
        self.crashes = self.crashes.saturating_add(1);
        BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(self.crashes - 1)).min(BACKOFF_MAX)
    }

    pub(super) fn has_been(&self, state: State, time: Duration, now: Instant) -> bool {
        self.state == state && now >= self.since + time
    }

    /// `allowed` is the pause that the application's heartbeat allows.
    pub(super) fn has_hung_too_long(&self, allowed: Duration, now: Instant) -> bool {
        self.has_been(State::Hung, HANG_MAX.max(allowed), now)
    }

    fn trouble(&self, now: Instant) -> Option<&'static str> {
        match self.state {
            State::New => Some(STARTING),
            State::Hung => Some("a process of the application does not respond"),
            State::Serving if now >= self.since + OUTAGE => None,
            _ if self.crashes >= CRASH_LOOP => Some("a process of the application keeps crashing"),
            State::Down if now >= self.since + OUTAGE => Some("a process of the application does not serve"),
            State::Serving | State::Down => None,
        }
    }
}

/// The trouble of each runner that has some.
pub(super) struct Troubles(Mutex<BTreeMap<u16, &'static str>>);

impl Troubles {
    pub(super) fn new(node: &NodeState) -> Troubles {
        node.health.set_application(Some(ApplicationTrouble { why: STARTING, is_served: false }));
        Troubles(Mutex::default())
    }

    pub(super) fn report(&self, node: &NodeState, runner: u16, vitals: &Vitals) {
        let mut all = self.0.lock();
        all.remove(&runner);
        all.extend(vitals.trouble(Instant::now()).map(|why| (runner, why)));
        let is_served = || {
            node.workers.links().iter().any(|link| link.takes_new_clients() && !link.is_silent() && !link.is_foreign())
        };
        node.health.set_application(all.values().next().map(|why| ApplicationTrouble { why, is_served: is_served() }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_replaced_after_five_minutes_of_one_hang() {
        let start = Instant::now();
        let (at, mut vitals) = (|seconds| start + Duration::from_secs(seconds), Vitals::new(State::Hung, start));
        vitals.observe(State::Serving, at(200));
        vitals.observe(State::Hung, at(210));
        vitals.observe(State::Hung, at(400));
        assert_eq!([509, 510].map(|seconds| vitals.has_hung_too_long(Duration::ZERO, at(seconds))), [false, true]);
        assert!(!vitals.has_hung_too_long(2 * HANG_MAX, at(809)));
    }

    #[test]
    fn one_crash_is_no_trouble_and_a_loop_is_until_a_process_stays() {
        let start = Instant::now();
        let (at, mut vitals) = (|seconds| start + Duration::from_secs(seconds), Vitals::new(State::Serving, start));
        let rounds = [1, 2, 3].map(|second| {
            let pause = vitals.note_crash(at(second));
            vitals.observe(State::Serving, at(second));
            (pause.as_millis(), vitals.trouble(at(second)).is_some())
        });
        assert_eq!(rounds, [(100, false), (200, false), (400, true)]);
        assert_eq!((vitals.trouble(at(8)), vitals.note_crash(at(33))), (None, BACKOFF_MIN));
        assert_eq!([37, 38].map(|seconds| vitals.trouble(at(seconds)).is_some()), [false, true]);
    }
}

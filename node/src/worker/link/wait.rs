//! Measures the queueing delay of a link: how long a client's packet waits until its worker handles it.
//!
//! The node sends `PROBE` behind the clients' frames, and the worker replies when it reaches that frame. The node
//! measures the round trip itself, because the reports of an overloaded worker arrive late.
//!
//! Invariants:
//! - A link without client frames gets no probe, and its delay is zero.
//! - While a probe has no reply, the delay is at least the probe's age.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// A worker counts as falling behind once its clients' packets wait this long to be handled.
pub(crate) const BEHIND: Duration = Duration::from_secs(1);
/// The queueing delay above which `starling status` fails.
pub(crate) const OVERLOADED: Duration = Duration::from_secs(10);
/// The minimum interval between two `PROBE` frames, which measure a worker's queueing delay. The ping timer sends them
/// and may fire a little early, so this is just below two of its usual intervals.
const PROBE_PAUSE: Duration = Duration::from_millis(450);
/// The most unanswered `PROBE` frames on one link.
const PROBES_MAX: usize = 4_096;
/// A worker counts as blocked, and not merely slow, once a `PROBE` frame has been pending for this long and the worker
/// has answered no other in that time.
pub(crate) const BLOCKED_AFTER: Duration = Duration::from_secs(4);
/// An event name counts as slow once its handlers have run for this long in total within one of the worker's timing
/// reports. Each report covers about a second.
const SLOW_EVENT_MIN: Duration = Duration::from_millis(200);
const SLOW_EVENT_KEPT: Duration = Duration::from_secs(15);

/// Measures how long clients' packets queue before one worker handles them.
#[derive(Debug, Default)]
pub(crate) struct Wait {
    /// Whether a client's frame has been queued for the worker since the last `PROBE` was due. If so, another is needed
    /// to measure the queueing delay.
    has_input: AtomicBool,
    /// The longest time for which this node has delayed a client's packet because the worker had granted no
    /// flow-control credit. It counts towards the queueing delay, and is reset for each measurement.
    held_ms: AtomicU64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The send time of each unanswered `PROBE` frame, oldest first.
    sent: VecDeque<Instant>,
    checked_at: Option<Instant>,
    replied_at: Option<Instant>,
    /// The round-trip time of the last answered `PROBE` frame, or zero once the link is idle.
    measured: Duration,
    held: Duration,
    slow_event: Option<(String, Instant)>,
}

impl Wait {
    pub(super) fn note_input(&self) {
        self.has_input.store(true, Relaxed);
    }

    /// Records that this node has held a client's packet for `time`, because the worker had granted no flow-control
    /// credit.
    pub(crate) fn note_held(&self, time: Duration) {
        self.held_ms.fetch_max(u64::try_from(time.as_millis()).unwrap_or(u64::MAX), Relaxed);
    }

    /// Returns whether the caller must now send a `PROBE` frame to measure the queueing delay. Call it at least once a
    /// second.
    pub(crate) fn begin_probe(&self, now: Instant) -> bool {
        let state = &mut *self.state.lock();
        if state.checked_at.is_some_and(|at| now < at + PROBE_PAUSE) {
            return false;
        }
        state.checked_at = Some(now);
        state.held = Duration::from_millis(self.held_ms.swap(0, Relaxed));
        let has_input = self.has_input.swap(false, Relaxed) || !state.held.is_zero();
        let is_due = has_input && state.sent.len() < PROBES_MAX;
        if is_due {
            state.sent.push_back(now);
        } else if state.sent.is_empty() {
            state.measured = Duration::ZERO;
        }
        is_due
    }

    /// Records the worker's reply to the oldest unanswered `PROBE` frame, and with it a new round-trip time.
    pub(crate) fn end_probe(&self, now: Instant) {
        let state = &mut *self.state.lock();
        if let Some(sent) = state.sent.pop_front() {
            (state.measured, state.replied_at) = (now.saturating_duration_since(sent), Some(now));
        }
    }

    pub(crate) fn duration(&self, now: Instant) -> Duration {
        let state = self.state.lock();
        state.measured.max(state.oldest(now)) + state.held
    }

    /// Whether the worker has stopped handling packets, as in one long computation.
    pub(crate) fn is_blocked(&self, now: Instant) -> bool {
        let state = self.state.lock();
        let since_reply = state.replied_at.map_or(Duration::MAX, |at| now.saturating_duration_since(at));
        state.oldest(now).min(since_reply) >= BLOCKED_AFTER
    }

    /// Records which event name took the most handler time in a worker's report. The time of the previously recorded
    /// name is doubled, so that an alert's label does not alternate between two similarly slow events.
    pub(crate) fn note_handlers<'a>(&self, times: impl Iterator<Item = (&'a str, Duration)>, now: Instant) {
        let slow_event = &mut self.state.lock().slow_event;
        let is_current = |name: &str| slow_event.as_ref().is_some_and(|(current, _)| current == name);
        let weight = |(name, time): &(&str, Duration)| time.saturating_mul(if is_current(name) { 2 } else { 1 });
        if let Some((name, _)) = times.filter(|(_, time)| *time >= SLOW_EVENT_MIN).max_by_key(weight) {
            *slow_event = Some((name.to_owned(), now));
        }
    }

    /// The name of the event whose handlers have recently taken the most time. `None` unless the worker is falling
    /// behind, with a queueing delay of at least `BEHIND`.
    pub(crate) fn slow_event(&self, now: Instant) -> Option<String> {
        let (name, at) = self.state.lock().slow_event.clone()?;
        (now < at + SLOW_EVENT_KEPT && self.duration(now) >= BEHIND).then_some(name)
    }
}

impl State {
    fn oldest(&self, now: Instant) -> Duration {
        self.sent.front().map_or(Duration::ZERO, |sent| now.saturating_duration_since(*sent))
    }
}

/// Describes a worker's queueing delay for an operator.
pub(crate) fn describe(worker: &str, wait: Duration, slow_event: Option<&str>) -> String {
    let cause = slow_event.map(|name| format!(", which spends most time on the event {name:?}")).unwrap_or_default();
    format!("packets wait {:.1} s for the worker {worker}{cause}", wait.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    const SECOND: Duration = Duration::from_secs(1);

    fn probe(wait: &Wait, now: Instant) {
        wait.note_input();
        assert!(wait.begin_probe(now));
    }

    #[test]
    fn the_delay_is_the_age_of_a_pending_probe_then_its_round_trip_and_zero_once_the_link_is_idle() {
        let (wait, start) = (Wait::default(), clock::now());
        assert!(!wait.begin_probe(start), "an idle link gets no probe");
        (1..=3).for_each(|second| probe(&wait, start + second * SECOND));
        assert_eq!(wait.duration(start + 9 * SECOND), 8 * SECOND);
        assert!(wait.is_blocked(start + 9 * SECOND));
        wait.end_probe(start + 9 * SECOND);
        assert_eq!(wait.duration(start + 9 * SECOND), 8 * SECOND);
        assert!(!wait.is_blocked(start + 10 * SECOND));
        (0..3).for_each(|_| wait.end_probe(start + 10 * SECOND));
        assert_eq!(wait.duration(start + 10 * SECOND), 7 * SECOND, "a reply without a probe is ignored");
        assert!(!wait.begin_probe(start + 11 * SECOND));
        assert_eq!(wait.duration(start + 11 * SECOND), Duration::ZERO);
    }

    #[test]
    fn the_delay_includes_the_time_that_packets_wait_for_credit() {
        let (wait, start) = (Wait::default(), clock::now());
        wait.note_held(5 * SECOND);
        assert!(wait.begin_probe(start));
        wait.end_probe(start + SECOND);
        assert_eq!(wait.duration(start + SECOND), 6 * SECOND);
        probe(&wait, start + SECOND);
        assert_eq!(wait.duration(start + SECOND), SECOND);
    }

    #[test]
    fn the_number_of_unanswered_probe_frames_is_bounded() {
        let (wait, start) = (Wait::default(), clock::now());
        let sent = (0..5_000).filter(|second| {
            wait.note_input();
            wait.begin_probe(start + *second * SECOND)
        });
        assert_eq!(sent.count(), PROBES_MAX);
    }

    #[test]
    fn the_slow_event_is_named_while_the_worker_is_behind_and_does_not_alternate() {
        let (wait, start) = (Wait::default(), clock::now());
        let report = |a, b| {
            wait.note_handlers([("a", a), ("b", b)].map(|(it, ms)| (it, Duration::from_millis(ms))).into_iter(), start);
            wait.slow_event(start + 2 * SECOND)
        };
        assert_eq!(report(500, 400), None);
        probe(&wait, start);
        assert_eq!([report(400, 500), report(210, 700)].map(Option::unwrap), ["a", "b"]);
        assert_eq!(wait.slow_event(start + SLOW_EVENT_KEPT), None);
    }
}

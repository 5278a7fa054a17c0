//! The queue of foca's timers. It postpones failure detection while the local process is lagging.
//!
//! Every pushed timer is popped once, in order of due time and never early. After a lag above the limit, no probe is
//! concluded and no suspect is declared down until the pause has ended.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    time::{Duration, Instant},
};

use foca::Timer;

use super::Identity;

/// A timer heap that pauses failure detection after a lag.
#[derive(Debug)]
pub(super) struct Timers {
    heap: BinaryHeap<Reverse<Entry>>,
    pushed: u64,
    lag_limit: Duration,
    pause: Duration,
    /// When failure detection resumes. It pauses after local timers have fired late.
    paused_until: Option<Instant>,
}

/// Timers with the same due time run in foca's order, and then in insertion order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    due: Instant,
    timer: Timer<Identity>,
    order: u64,
}

impl Timers {
    pub(super) fn new(lag_limit: Duration, pause: Duration) -> Timers {
        Timers { heap: BinaryHeap::new(), pushed: 0, lag_limit, pause, paused_until: None }
    }

    pub(super) fn push(&mut self, due: Instant, timer: Timer<Identity>) {
        self.pushed += 1;
        self.heap.push(Reverse(Entry { due, timer, order: self.pushed }));
    }

    /// A timer that is due and may run now.
    pub(super) fn pop_due(&mut self, now: Instant) -> Option<Timer<Identity>> {
        loop {
            let Reverse(first) = self.heap.peek()?;
            if first.due > now {
                return None;
            }
            let lag = now.saturating_duration_since(first.due);
            if lag > self.lag_limit {
                self.paused_until = Some(now + self.pause);
            }
            let Reverse(entry) = self.heap.pop()?;
            match self.paused_until {
                Some(until) if until > now && detects_failures(&entry.timer) => self.push(until, entry.timer),
                Some(_) | None => return Some(entry.timer),
            }
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.heap.peek().map(|Reverse(entry)| entry.due)
    }
}

fn detects_failures(timer: &Timer<Identity>) -> bool {
    matches!(timer, Timer::ProbeRandomMember(_) | Timer::ChangeSuspectToDown { .. })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_millis(250);
    const PAUSE: Duration = Duration::from_secs(2);

    fn probe() -> Timer<Identity> {
        Timer::ProbeRandomMember(0)
    }

    fn gossip() -> Timer<Identity> {
        Timer::PeriodicGossip(0)
    }

    #[test]
    fn timers_come_in_order_and_never_early() {
        let start = crate::clock::now();
        let mut timers = Timers::new(LIMIT, PAUSE);
        timers.push(start + LIMIT, gossip());
        timers.push(start, probe());
        assert_eq!(timers.pop_due(start), Some(probe()));
        assert_eq!(timers.pop_due(start), None);
        assert_eq!(timers.poll_timeout(), Some(start + LIMIT));
        assert_eq!(timers.pop_due(start + LIMIT), Some(gossip()));
    }

    #[test]
    fn a_stall_pauses_failure_detection() {
        let start = crate::clock::now();
        let late = start + LIMIT * 2;
        let mut timers = Timers::new(LIMIT, PAUSE);
        timers.push(start, probe());
        timers.push(start, gossip());
        assert_eq!(timers.pop_due(late), Some(gossip()));
        assert_eq!(timers.pop_due(late), None);
        assert_eq!(timers.pop_due(late + PAUSE), Some(probe()));
    }
}

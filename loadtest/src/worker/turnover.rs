//! The sans-I/O schedule of churn, disconnect storms and reconnects.
//!
//! - Session lengths are exponentially distributed, so every member is equally likely to leave next.
//! - Disconnected peers reconnect according to [`Reconnect`], also between measurements.
//! - Peers are identified by their index in the worker, which tracks their connection state.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::habits::{Reconnect, Storm};
use crate::stats::Latency;
use crate::wire::{Moves, Spec};

/// An action that the churn schedule requires of the worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Move {
    /// Replace a random member with a new one.
    Replace,
    /// Start the disconnect storm: call [`Turnover::storm_hits`] for each member.
    Strike,
    /// Reconnect this peer.
    Return(usize),
}

/// One worker's churn, storm and reconnect schedule, with its statistics.
#[derive(Debug)]
pub(super) struct Turnover {
    churn_s: Option<f64>,
    storm: Option<Storm>,
    reconnect: Reconnect,
    random: fastrand::Rng,
    /// When churn stops; 0 before the first phase.
    end_ns: u64,
    next_leave_ns: u64,
    storm_ns: u64,
    away: BinaryHeap<Reverse<(u64, usize)>>,
    /// When the latest replacement or reconnect started.
    last_ns: u64,
    moves: Moves,
}

fn no_moves() -> Moves {
    let (connect, join, reconnect) = (Latency::new(), Latency::new(), Latency::new());
    Moves { left: 0, struck: 0, returned: 0, recovered: 0, failed: 0, connect, join, reconnect }
}

impl Turnover {
    /// Creates an empty schedule with the churn, storm and reconnect settings of `spec`.
    pub(super) fn new(spec: &Spec) -> Turnover {
        Turnover {
            churn_s: spec.churn_s,
            storm: spec.storm,
            reconnect: spec.reconnect,
            random: fastrand::Rng::with_seed(u64::from(spec.worker) + 1),
            end_ns: 0,
            next_leave_ns: u64::MAX,
            storm_ns: u64::MAX,
            away: BinaryHeap::new(),
            last_ns: 0,
            moves: no_moves(),
        }
    }

    /// Schedules churn and the storm for a phase with `members` members in this worker.
    pub(super) fn start(&mut self, members: u32, start_ns: u64, end_ns: u64) {
        self.end_ns = end_ns;
        self.storm_ns = self
            .storm
            .map_or(u64::MAX, |storm| start_ns.saturating_add(u64::try_from(storm.at.as_nanos()).unwrap_or(u64::MAX)));
        self.next_leave_ns = start_ns;
        self.plan_leave(members);
    }

    /// Stops churn and cancels the storm. Reconnects continue.
    pub(super) fn halt(&mut self) {
        self.end_ns = 0;
    }

    /// When [`Turnover::poll_move`] next returns an action.
    pub(super) fn next_due(&self) -> u64 {
        let within = |due: u64| if due < self.end_ns { due } else { u64::MAX };
        let back = self.away.peek().map_or(u64::MAX, |Reverse((due, _))| *due);
        within(self.next_leave_ns).min(within(self.storm_ns)).min(back)
    }

    /// The next action, if one is due at `now_ns`. `members` is this worker's member count.
    pub(super) fn poll_move(&mut self, members: u32, now_ns: u64) -> Option<Move> {
        if self.next_due() > now_ns {
            return None;
        }
        if self.storm_ns <= now_ns && self.storm_ns < self.end_ns {
            self.storm_ns = u64::MAX;
            return Some(Move::Strike);
        }
        if self.next_leave_ns <= now_ns && self.next_leave_ns < self.end_ns {
            self.plan_leave(members);
            self.last_ns = now_ns;
            return Some(Move::Replace);
        }
        self.last_ns = now_ns;
        self.away.pop().map(|Reverse((_, peer))| Move::Return(peer))
    }

    /// When the latest replacement or reconnect started.
    pub(super) fn last_ns(&self) -> u64 {
        self.last_ns
    }

    /// Decides randomly whether the storm disconnects the next member, and counts it if so.
    pub(super) fn is_struck(&mut self) -> bool {
        let point = self.random.f64();
        let struck = self.storm.is_some_and(|storm| storm.hits(point));
        self.moves.struck += u64::from(struck);
        struck
    }

    /// A random index below `members`.
    pub(super) fn pick(&mut self, members: usize) -> usize {
        self.random.usize(0..members.max(1))
    }

    /// Counts a member that was replaced.
    pub(super) fn handle_replaced(&mut self) {
        self.moves.left += 1;
    }

    /// Schedules a reconnect for `peer` after `attempts` failed attempts.
    pub(super) fn handle_lost(&mut self, peer: usize, attempts: u32, now_ns: u64) {
        self.moves.failed += u64::from(attempts > 0);
        if let Some(pause) = self.reconnect.pause(attempts, self.random.f64()) {
            self.away.push(Reverse((now_ns + u64::try_from(pause.as_nanos()).unwrap_or(0), peer)));
        }
    }

    /// Records that a peer connected to its namespace after `elapsed_ns`.
    pub(super) fn handle_connected(&mut self, elapsed_ns: u64) {
        self.moves.connect.record_ns(elapsed_ns);
    }

    /// Records a join that was acked after `elapsed_ns`. `lost_ns` is the downtime of a reconnecting member.
    pub(super) fn handle_joined(&mut self, elapsed_ns: u64, lost_ns: Option<u64>) {
        self.moves.join.record_ns(elapsed_ns);
        if let Some(lost_ns) = lost_ns {
            self.moves.returned += 1;
            self.moves.reconnect.record_ns(lost_ns);
        }
    }

    /// Records a session that was recovered after `lost_ns` of downtime.
    pub(super) fn handle_recovered(&mut self, lost_ns: u64) {
        self.moves.recovered += 1;
        self.moves.returned += 1;
        self.moves.reconnect.record_ns(lost_ns);
    }

    /// Takes the statistics collected since the previous call.
    pub(super) fn take_moves(&mut self) -> Moves {
        std::mem::replace(&mut self.moves, no_moves())
    }

    /// Schedules the next departure, at an exponentially distributed interval with mean `churn_s / members`.
    fn plan_leave(&mut self, members: u32) {
        let Some(stay_s) = self.churn_s.filter(|_| members > 0) else {
            self.next_leave_ns = u64::MAX;
            return;
        };
        let pause_s = -(1.0 - self.random.f64()).ln() * stay_s / f64::from(members);
        self.next_leave_ns = self.next_leave_ns.saturating_add(nanoseconds(pause_s));
    }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "saturation is intended")]
fn nanoseconds(seconds: f64) -> u64 {
    (seconds * 1e9) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn turnover(churn_s: Option<f64>, storm: Option<&str>, reconnect: Reconnect) -> Turnover {
        let storm = storm.map(|text| text.parse().unwrap());
        Turnover::new(&Spec { churn_s, storm, reconnect, ..super::super::tests::spec() })
    }

    #[test]
    fn as_many_go_as_the_average_stay_says_and_only_while_it_is_published() {
        let mut turnover = turnover(Some(10.0), None, Reconnect::Official);
        assert_eq!(turnover.next_due(), u64::MAX);
        turnover.start(100, SECOND, 101 * SECOND);
        let mut left = 0;
        while turnover.next_due() != u64::MAX {
            assert!(turnover.next_due() >= SECOND);
            assert_eq!(turnover.poll_move(100, turnover.next_due()), Some(Move::Replace));
            left += 1;
        }
        // 100 members for 100 seconds, 10 seconds each.
        assert!((900..1100).contains(&left), "{left}");
    }

    #[test]
    fn a_storm_strikes_once_and_its_share() {
        let mut turnover = turnover(None, Some("30%@5s"), Reconnect::Official);
        turnover.start(10, 0, 20 * SECOND);
        assert_eq!(turnover.next_due(), 5 * SECOND);
        assert_eq!(turnover.poll_move(10, 5 * SECOND), Some(Move::Strike));
        let struck = (0..1000).filter(|_| turnover.is_struck()).count();
        assert!((250..350).contains(&struck), "{struck}");
        assert_eq!((turnover.next_due(), turnover.take_moves().struck), (u64::MAX, struck as u64));
    }

    #[test]
    fn who_is_lost_comes_back_later_and_later_as_the_official_client_does() {
        let mut turnover = turnover(None, None, Reconnect::Official);
        let mut now = 7 * SECOND;
        for (attempts, range) in [(0, 500..=1500), (1, 1000..=3000), (2, 2000..=5000), (9, 5000..=5000)] {
            turnover.handle_lost(3, attempts, now);
            let pause_ms = (turnover.next_due() - now) / 1_000_000;
            assert!(range.contains(&pause_ms), "attempt {attempts}: {pause_ms} ms");
            now = turnover.next_due();
            assert_eq!(turnover.poll_move(0, now), Some(Move::Return(3)));
        }
        assert_eq!(turnover.take_moves().failed, 3);
    }

    #[test]
    fn who_never_comes_back_does_not() {
        let mut turnover = turnover(None, None, Reconnect::Never);
        turnover.handle_lost(3, 0, 0);
        assert_eq!(turnover.next_due(), u64::MAX);
    }
}

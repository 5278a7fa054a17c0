//! The sans-I/O schedule of churn, disconnect storms and reconnects.
//!
//! - Session lengths are exponentially distributed, so every member is equally likely to leave next.
//! - Disconnected peers reconnect according to [`Reconnect`], also between measurements.
//! - Peers are identified by their index in the worker, which tracks their connection state.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::messages::{ChurnStats, Spec};
use crate::scenario::behavior::{Reconnect, Storm};
use crate::util::clock::seconds_to_ns;

/// An action that the churn schedule requires of the worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChurnAction {
    /// Replace a random member with a new one.
    Replace,
    /// Start the disconnect storm: call [`Churn::storm_hits`] for each member.
    Storm,
    /// Reconnect this peer.
    Reconnect(usize),
}

/// One worker's churn, storm and reconnect schedule, with its statistics.
#[derive(Debug)]
pub(super) struct Churn {
    churn_s: Option<f64>,
    storm: Option<Storm>,
    reconnect: Reconnect,
    random: fastrand::Rng,
    /// When churn stops; 0 before the first measurement.
    end_ns: u64,
    next_leave_ns: u64,
    storm_ns: u64,
    reconnects: BinaryHeap<Reverse<(u64, usize)>>,
    /// When the latest replacement or reconnect started.
    last_ns: u64,
    stats: ChurnStats,
}

impl Churn {
    /// Creates an empty schedule with the churn, storm and reconnect settings of `spec`.
    pub(super) fn new(spec: &Spec) -> Churn {
        Churn {
            churn_s: spec.churn_s,
            storm: spec.storm,
            reconnect: spec.reconnect,
            random: fastrand::Rng::with_seed(u64::from(spec.worker) + 1),
            end_ns: 0,
            next_leave_ns: u64::MAX,
            storm_ns: u64::MAX,
            reconnects: BinaryHeap::new(),
            last_ns: 0,
            stats: ChurnStats::default(),
        }
    }

    /// Schedules member replacements and the mass disconnect for a measurement with `members` members in this worker.
    pub(super) fn start(&mut self, members: u32, start_ns: u64, end_ns: u64) {
        self.end_ns = end_ns;
        self.storm_ns = self
            .storm
            .map_or(u64::MAX, |storm| start_ns.saturating_add(u64::try_from(storm.at.as_nanos()).unwrap_or(u64::MAX)));
        self.next_leave_ns = start_ns;
        self.plan_leave(members);
    }

    /// Stops replacing members and cancels a pending mass disconnect. Reconnects continue.
    pub(super) fn halt(&mut self) {
        self.end_ns = 0;
    }

    /// When [`Churn::poll_action`] next returns an action.
    pub(super) fn next_due(&self) -> u64 {
        let within = |due: u64| if due < self.end_ns { due } else { u64::MAX };
        let back = self.reconnects.peek().map_or(u64::MAX, |Reverse((due, _))| *due);
        within(self.next_leave_ns).min(within(self.storm_ns)).min(back)
    }

    /// The next action, if one is due at `now_ns`. `members` is this worker's member count.
    pub(super) fn poll_action(&mut self, members: u32, now_ns: u64) -> Option<ChurnAction> {
        if self.next_due() > now_ns {
            return None;
        }
        if self.storm_ns <= now_ns && self.storm_ns < self.end_ns {
            self.storm_ns = u64::MAX;
            return Some(ChurnAction::Storm);
        }
        if self.next_leave_ns <= now_ns && self.next_leave_ns < self.end_ns {
            self.plan_leave(members);
            self.last_ns = now_ns;
            return Some(ChurnAction::Replace);
        }
        self.last_ns = now_ns;
        self.reconnects.pop().map(|Reverse((_, peer))| ChurnAction::Reconnect(peer))
    }

    /// When the latest replacement or reconnect started.
    pub(super) fn last_ns(&self) -> u64 {
        self.last_ns
    }

    /// Decides randomly whether the mass disconnect drops the next member, and counts the member if so.
    pub(super) fn storm_hits(&mut self) -> bool {
        let point = self.random.f64();
        let struck = self.storm.is_some_and(|storm| storm.hits(point));
        self.stats.struck += u64::from(struck);
        struck
    }

    /// A random index below `members`.
    pub(super) fn pick(&mut self, members: usize) -> usize {
        self.random.usize(0..members.max(1))
    }

    /// Counts a member that was replaced.
    pub(super) fn handle_replaced(&mut self) {
        self.stats.left += 1;
    }

    /// Schedules a reconnect for `peer` after `attempts` failed attempts.
    pub(super) fn handle_lost(&mut self, peer: usize, attempts: u32, now_ns: u64) {
        self.stats.failed += u64::from(attempts > 0);
        if let Some(delay) = self.reconnect.delay(attempts, self.random.f64()) {
            self.reconnects.push(Reverse((now_ns + u64::try_from(delay.as_nanos()).unwrap_or(0), peer)));
        }
    }

    /// Records that a peer connected to its namespace after `elapsed_ns`.
    pub(super) fn handle_connected(&mut self, elapsed_ns: u64) {
        self.stats.connect.record_ns(elapsed_ns);
    }

    /// Records a join that was acked after `elapsed_ns`. `lost_ns` is the downtime of a reconnecting member.
    pub(super) fn handle_joined(&mut self, elapsed_ns: u64, lost_ns: Option<u64>) {
        self.stats.join.record_ns(elapsed_ns);
        if let Some(lost_ns) = lost_ns {
            self.stats.returned += 1;
            self.stats.reconnect.record_ns(lost_ns);
        }
    }

    /// Records a session that was recovered after `lost_ns` of downtime.
    pub(super) fn handle_recovered(&mut self, lost_ns: u64) {
        self.stats.recovered += 1;
        self.stats.returned += 1;
        self.stats.reconnect.record_ns(lost_ns);
    }

    /// Takes the statistics collected since the previous call.
    pub(super) fn take_stats(&mut self) -> ChurnStats {
        std::mem::take(&mut self.stats)
    }

    /// Schedules the next departure, at an exponentially distributed interval with mean `churn_s / members`.
    fn plan_leave(&mut self, members: u32) {
        let Some(stay_s) = self.churn_s.filter(|_| members > 0) else {
            self.next_leave_ns = u64::MAX;
            return;
        };
        let pause_s = -(1.0 - self.random.f64()).ln() * stay_s / f64::from(members);
        self.next_leave_ns = self.next_leave_ns.saturating_add(seconds_to_ns(pause_s));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn churn(churn_s: Option<f64>, storm: Option<&str>, reconnect: Reconnect) -> Churn {
        let storm = storm.map(|text| text.parse().unwrap());
        Churn::new(&Spec { churn_s, storm, reconnect, ..super::super::tests::spec() })
    }

    #[test]
    fn members_leave_at_the_churn_rate_and_only_during_a_phase() {
        let mut churn = churn(Some(10.0), None, Reconnect::Official);
        assert_eq!(churn.next_due(), u64::MAX);
        churn.start(100, SECOND, 101 * SECOND);
        let mut left = 0;
        while churn.next_due() != u64::MAX {
            assert!(churn.next_due() >= SECOND);
            assert_eq!(churn.poll_action(100, churn.next_due()), Some(ChurnAction::Replace));
            left += 1;
        }
        // Expect about 1,000 departures: 100 members for 100 seconds, each staying 10 seconds on average.
        assert!((900..1100).contains(&left), "{left}");
    }

    #[test]
    fn a_storm_disconnects_its_share_once() {
        let mut churn = churn(None, Some("30%@5s"), Reconnect::Official);
        churn.start(10, 0, 20 * SECOND);
        assert_eq!(churn.next_due(), 5 * SECOND);
        assert_eq!(churn.poll_action(10, 5 * SECOND), Some(ChurnAction::Storm));
        let struck = (0..1000).filter(|_| churn.storm_hits()).count();
        assert!((250..350).contains(&struck), "{struck}");
        assert_eq!((churn.next_due(), churn.take_stats().struck), (u64::MAX, struck as u64));
    }

    #[test]
    fn reconnects_back_off_like_the_official_client() {
        let mut churn = churn(None, None, Reconnect::Official);
        let mut now = 7 * SECOND;
        for (attempts, range) in [(0, 500..=1500), (1, 1000..=3000), (2, 2000..=5000), (9, 5000..=5000)] {
            churn.handle_lost(3, attempts, now);
            let pause_ms = (churn.next_due() - now) / 1_000_000;
            assert!(range.contains(&pause_ms), "attempt {attempts}: {pause_ms} ms");
            now = churn.next_due();
            assert_eq!(churn.poll_action(0, now), Some(ChurnAction::Reconnect(3)));
        }
        assert_eq!(churn.take_stats().failed, 3);
    }

    #[test]
    fn the_never_policy_schedules_no_reconnect() {
        let mut churn = churn(None, None, Reconnect::Never);
        churn.handle_lost(3, 0, 0);
        assert_eq!(churn.next_due(), u64::MAX);
    }
}

//! Learns from recent sessions whether it pays to wait for a WebSocket, and to repeat a handshake on another node.
//!
//! Invariants:
//! - Behind a balancer with sticky sessions no request crosses nodes, so none is held.
//! - Neither WebSockets nor a single stray poll make the balancer count as one that spreads polls.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::logging::log_limit::excerpt;

/// The balancer counts as sticky after this many upgrades during which no request of a new session has crossed nodes.
const LOCAL_UPGRADES: u8 = 32;
/// A session whose poll crosses nodes counts for this many upgrades. The balancer spreads polls while more are left.
const CROSSED_POLL_UPGRADES: u8 = 8;
const CROSSED_POLL_UPGRADES_MAX: u8 = CROSSED_POLL_UPGRADES + LOCAL_UPGRADES;
/// After this many holds in a row have ended without an upgrade, the clients probably cannot upgrade.
const EXPIRIES_MAX: u8 = 8;
/// After this many disagreements in a row, the application probably keeps its users in each process's memory.
const DISAGREEMENTS_MAX: u32 = 8;
/// The first pause is short, because two versions of an application can disagree during a rollout. Each further
/// disagreement doubles it.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// The most names of differing properties that a node keeps.
const DIFFERENCES_MAX: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct MovePolicy(Mutex<Recent>);

#[derive(Debug, Default)]
struct Recent {
    upgrades_until_sticky: u8,
    crossed_poll_upgrades: u8,
    expiries: u8,
    disagreements: u32,
    pause: Option<(Instant, Duration)>,
    differences: BTreeSet<String>,
}

impl MovePolicy {
    /// Records that a request of a new session has reached another node than its handshake.
    pub(crate) fn note_crossing(&self) {
        self.0.lock().upgrades_until_sticky = LOCAL_UPGRADES;
    }

    /// Records a new session of which a poll or a POST has reached another node than its handshake.
    pub(crate) fn note_crossed_poll(&self) {
        let upgrades = &mut self.0.lock().crossed_poll_upgrades;
        *upgrades = CROSSED_POLL_UPGRADES_MAX.min(*upgrades + CROSSED_POLL_UPGRADES);
    }

    /// Whether stock servers would fail behind this balancer, so that no application relies on it for a user's instance.
    pub(crate) fn spreads_polls(&self) -> bool {
        self.0.lock().crossed_poll_upgrades > CROSSED_POLL_UPGRADES
    }

    /// Records the upgrade of a session of this node.
    pub(crate) fn note_upgrade(&self) {
        let mut recent = self.0.lock();
        (recent.upgrades_until_sticky, recent.expiries) = (recent.upgrades_until_sticky.saturating_sub(1), 0);
        recent.crossed_poll_upgrades = recent.crossed_poll_upgrades.saturating_sub(1);
    }

    pub(crate) fn note_expired_hold(&self) {
        let mut recent = self.0.lock();
        recent.expiries = recent.expiries.saturating_add(1);
    }

    /// Whether the first requests of a session should wait for its WebSocket.
    pub(crate) fn holds_requests(&self) -> bool {
        let recent = self.0.lock();
        recent.upgrades_until_sticky > 0 && recent.expiries < EXPIRIES_MAX
    }

    /// Records that two processes have accepted a client with the same identity.
    pub(crate) fn note_agreement(&self) {
        let mut recent = self.0.lock();
        (recent.disagreements, recent.pause) = (0, None);
    }

    pub(crate) fn note_disagreement(&self, now: Instant) {
        let mut recent = self.0.lock();
        recent.disagreements = recent.disagreements.saturating_add(1);
        if recent.disagreements >= DISAGREEMENTS_MAX && !recent.is_paused(now) {
            recent.pause = Some((now, recent.pause.map_or(PAUSE_MIN, |(_, last)| PAUSE_MAX.min(last * 2))));
        }
    }

    /// Records the properties in which a handshake that this node has repeated differs from the first.
    pub(crate) fn note_differences(&self, names: BTreeSet<&str>) {
        self.0.lock().differences = names.into_iter().take(DIFFERENCES_MAX).map(excerpt).collect();
    }

    /// The names from the last such handshake.
    pub(crate) fn differences(&self) -> BTreeSet<String> {
        self.0.lock().differences.clone()
    }

    /// Whether moves are paused, so that the application's guards do not run twice in vain.
    pub(crate) fn is_paused(&self, now: Instant) -> bool {
        self.0.lock().is_paused(now)
    }
}

impl Recent {
    fn is_paused(&self, now: Instant) -> bool {
        self.pause.is_some_and(|(since, length)| now < since + length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn requests_are_held_only_while_they_cross_nodes_and_clients_upgrade() {
        let policy = MovePolicy::default();
        assert!(!policy.holds_requests());
        policy.note_crossing();
        (0..8).for_each(|_| policy.note_expired_hold());
        assert!(!policy.holds_requests());
        (0..31).for_each(|_| policy.note_upgrade());
        assert!(policy.holds_requests());
        policy.note_upgrade();
        assert!(!policy.holds_requests());
    }

    #[test]
    fn polls_count_as_spread_only_while_those_of_many_sessions_cross() {
        let policy = MovePolicy::default();
        for _ in 0..10 {
            policy.note_crossed_poll();
            assert!(!policy.spreads_polls());
            (0..8).for_each(|_| policy.note_upgrade());
        }
        (0..100).for_each(|_| policy.note_crossed_poll());
        (0..31).for_each(|_| policy.note_upgrade());
        assert!(policy.spreads_polls());
        policy.note_upgrade();
        assert!(!policy.spreads_polls());
    }

    #[test]
    fn disagreements_in_a_row_pause_moves_for_longer_each_time() {
        let (policy, mut now) = (MovePolicy::default(), clock::now());
        (0..7).for_each(|_| policy.note_disagreement(now));
        policy.note_agreement();
        (0..7).for_each(|_| policy.note_disagreement(now));
        assert!(!policy.is_paused(now));
        for seconds in [10, 20, 40, 80, 160, 320, 600, 600] {
            (0..3).for_each(|_| policy.note_disagreement(now));
            assert!(policy.is_paused(now + Duration::from_secs(seconds - 1)));
            now += Duration::from_secs(seconds);
            assert!(!policy.is_paused(now));
        }
    }
}

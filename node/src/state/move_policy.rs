//! Learns from recent sessions whether to hold a new session's polling requests until its WebSocket arrives, and
//! whether to try moving the session to the WebSocket's node.
//!
//! Invariants:
//! - Behind a load balancer with sticky sessions, all requests reach the session's node, so none is held.
//! - The load balancer counts as spreading polling requests across nodes only if it does so for several sessions.
//!   WebSockets that reach another node do not count.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::logging::log_limit::excerpt;

/// The load balancer counts as sticky once this many sessions have upgraded to a WebSocket since a request of a new
/// session last reached a different node than its handshake did.
const LOCAL_UPGRADES: u8 = 32;
/// The points that a session adds to a score when one of its polls reaches another node. Each WebSocket upgrade
/// subtracts 1. While the score exceeds this amount, the load balancer counts as not sticky for polling requests.
const CROSSED_POLL_UPGRADES: u8 = 8;
const CROSSED_POLL_UPGRADES_MAX: u8 = CROSSED_POLL_UPGRADES + LOCAL_UPGRADES;
/// A new session's polling requests may be delayed until its WebSocket arrives. The node stops doing that after this
/// many timeouts in a row, because the clients probably cannot upgrade.
const EXPIRIES_MAX: u8 = 8;
/// Session moves pause after this many in a row have failed because two nodes identified the client differently. The
/// application then probably keeps its users in each process's memory.
const DISAGREEMENTS_MAX: u32 = 8;
/// How long the node first stops moving sessions after two nodes have repeatedly identified clients differently. It is
/// short, because the cause may be a rollout that soon ends. Each further pause is twice as long, up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// The most names of request properties that a node keeps to explain why a session could not move.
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
    /// Records that a request of a new session has reached a different node than the session's handshake did.
    pub(crate) fn note_crossing(&self) {
        self.0.lock().upgrades_until_sticky = LOCAL_UPGRADES;
    }

    /// Records that a poll or POST of a new session has reached a different node than the session's handshake did.
    pub(crate) fn note_crossed_poll(&self) {
        let upgrades = &mut self.0.lock().crossed_poll_upgrades;
        *upgrades = CROSSED_POLL_UPGRADES_MAX.min(*upgrades + CROSSED_POLL_UPGRADES);
    }

    /// Whether the load balancer spreads a session's polls across nodes. Plain Socket.IO servers would fail behind it,
    /// so the application cannot be relying on it to keep a user on one instance.
    pub(crate) fn spreads_polls(&self) -> bool {
        self.0.lock().crossed_poll_upgrades > CROSSED_POLL_UPGRADES
    }

    /// Records that a polling session of this node has been upgraded to a WebSocket.
    pub(crate) fn note_upgrade(&self) {
        let mut recent = self.0.lock();
        (recent.upgrades_until_sticky, recent.expiries) = (recent.upgrades_until_sticky.saturating_sub(1), 0);
        recent.crossed_poll_upgrades = recent.crossed_poll_upgrades.saturating_sub(1);
    }

    pub(crate) fn note_expired_hold(&self) {
        let mut recent = self.0.lock();
        recent.expiries = recent.expiries.saturating_add(1);
    }

    /// Whether a new session's first polling requests should be held until its WebSocket arrives, so that the session
    /// can still move to the WebSocket's node.
    pub(crate) fn holds_requests(&self) -> bool {
        let recent = self.0.lock();
        recent.upgrades_until_sticky > 0 && recent.expiries < EXPIRIES_MAX
    }

    /// Records that the application identified a client in the same way on two nodes, which ends any pause of session
    /// moves.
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

    /// Records the request properties that the application's middleware set differently here than on a session's
    /// original node.
    pub(crate) fn note_differences(&self, names: BTreeSet<&str>) {
        self.0.lock().differences = names.into_iter().take(DIFFERENCES_MAX).map(excerpt).collect();
    }

    /// The request properties that differed between two nodes in the last session move that failed for that reason.
    pub(crate) fn differences(&self) -> BTreeSet<String> {
        self.0.lock().differences.clone()
    }

    /// Whether moving sessions between nodes is paused after repeated failures, so that the application's middleware
    /// does not run twice in vain.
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
    fn polls_are_delayed_only_while_requests_reach_other_nodes_and_clients_upgrade() {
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
    fn the_balancer_counts_as_spreading_polls_only_while_it_does_so_for_many_sessions() {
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
    fn repeated_identity_mismatches_pause_session_moves_for_longer_each_time() {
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

//! What a node remembers for automatic rebalances: its workers' queueing delay, its readiness, the membership and the
//! last rebalances. It performs no I/O, and counts time in samples, of which there is one per second.

use std::{collections::VecDeque, time::Duration};

use mesh::NodeId;

use super::{
    decision::{LoadReport, OVERSHOOT_S, STABLE_S},
    gauge::Gauge,
};
use crate::{config::Balancing, state::motive::Motive};

/// How long automatic rebalances pause after one has given up. The pause doubles each time, at most `DOUBLINGS_MAX`
/// times. A change of the cluster's membership resets it.
const FIRST_PAUSE_S: u64 = 120;
const DOUBLINGS_MAX: u32 = 5;
/// Rebalancing gives up once this many clients have been disconnected without effect. Fewer could all reconnect to
/// their old nodes by chance.
const FUTILE_MAX: u64 = 10;
/// For this many seconds after the cluster has grown, a sustained queueing delay triggers a rebalance even with the
/// default `cluster.balance`. That default otherwise reacts only to a delay beyond the ping timeout.
const GROWTH_S: u64 = 120;
/// A joining node counts as growth of the cluster only if this node had clients this many seconds earlier. Otherwise
/// the cluster is still forming.
const SERVED_S: usize = 3;
/// A node that joins within this time after another has left replaces that one.
const REPLACEMENT_S: u64 = 300;

/// One measurement of this node's load and of the cluster's membership. One is taken per second.
pub(super) struct Sample {
    /// The nodes of the cluster, each with the generation that identifies the current run of its process.
    pub(super) members: Vec<(NodeId, u64)>,
    pub(super) is_ready: bool,
    pub(super) sessions: u64,
    /// The longest queueing delay among this instance's workers, and whether the worker with that delay is blocked.
    pub(super) wait: (Duration, bool),
}

#[derive(Debug, Default)]
pub(super) struct Watch {
    now: u64,
    gauge: Gauge,
    ready_s: u64,
    /// This node's session count at each of the last `OVERSHOOT_S` samples, oldest first.
    sessions: VecDeque<u64>,
    members: Vec<(NodeId, u64)>,
    changed_at: u64,
    departed_at: Option<u64>,
    /// When the cluster last grew beyond its earlier size while this node had clients.
    grown_at: Option<u64>,
    /// The largest size of the cluster before members recently left. See [`LoadReport::former_size`].
    former_size: usize,
    /// Whether a node has joined since the nodes' connection counts were last compared.
    has_new_nodes: bool,
    relieved_at: Option<u64>,
    /// How many clients the rebalances without an effect have tried to move, since the last one that had an effect.
    futile: u64,
    give_ups: u32,
    paused_until: u64,
}

impl Watch {
    /// Records one second's sample. Returns whether the cluster's membership has changed.
    pub(super) fn sample(&mut self, sample: Sample) -> bool {
        let Sample { members, is_ready, sessions, wait: (wait, is_blocked) } = sample;
        self.now += 1;
        if self.sessions.len() as u64 == OVERSHOOT_S {
            self.sessions.pop_front();
        }
        self.sessions.push_back(sessions);
        self.gauge.sample(wait, is_blocked);
        self.ready_s = if is_ready { self.ready_s + 1 } else { 0 };
        if members == self.members {
            return false;
        }
        if self.departed_at.is_some_and(|at| self.now > at + REPLACEMENT_S) {
            self.former_size = 0;
        }
        if self.members.iter().any(|member| !members.contains(member)) {
            self.departed_at = Some(self.now);
            self.former_size = self.former_size.max(self.members.len());
        }
        let had_clients = self.sessions.iter().nth_back(SERVED_S).is_some_and(|sessions| *sessions > 0);
        if members.len() > self.members.len().max(self.former_size) && had_clients {
            self.grown_at = Some(self.now);
        }
        self.has_new_nodes |= members.iter().any(|member| !self.members.contains(member));
        (self.members, self.changed_at) = (members, self.now);
        (self.relieved_at, self.futile, self.give_ups, self.paused_until) = (None, 0, 0, 0);
        true
    }

    /// Builds this node's load report. The caller fills in `connections`.
    pub(super) fn report(&self, balancing: Balancing, ping_timeout: Duration) -> LoadReport {
        let has_grown = self.grown_at.is_some_and(|at| self.now < at + GROWTH_S);
        let is_wanted = |motive: &Motive| match balancing {
            Balancing::Never => false,
            Balancing::Backlog => *motive == Motive::Backlog || has_grown,
            Balancing::Even => true,
        };
        let sessions = self.sessions.back().copied().unwrap_or(0);
        LoadReport {
            sessions,
            gained: self.sessions.iter().min().map_or(0, |least| sessions - least),
            ready_s: self.ready_s,
            departure_s: self.departed_at.map(|at| self.now - at),
            former_size: self.former_size,
            is_rising: self.gauge.is_rising() && balancing != Balancing::Never,
            evens: balancing == Balancing::Even,
            is_calm: self.gauge.is_calm(),
            overload: self.gauge.overload(ping_timeout).filter(is_wanted),
            behind_s: self.gauge.behind_s(),
            is_growing: self.gauge.is_growing(),
            relieved_s: self.relieved_at.map(|at| self.now - at),
            is_paused: self.now < self.paused_until,
            ..LoadReport::default()
        }
    }

    /// Whether the nodes' connection counts should now be compared: a node has joined, and the membership has then been
    /// stable for `STABLE_S`.
    pub(super) fn is_comparison_due(&self) -> bool {
        self.has_new_nodes && self.now >= self.changed_at + STABLE_S
    }

    pub(super) fn note_compared(&mut self) {
        self.has_new_nodes = false;
    }

    /// Records that this node begins to disconnect clients because it is overloaded.
    pub(super) fn note_relief(&mut self, motive: Motive) {
        if motive != Motive::Overshoot {
            self.relieved_at = Some(self.now);
        }
        self.gauge.restart();
    }

    /// Records whether a rebalance that tried to move `clients` clients had an effect. Returns whether it is time to
    /// give up.
    pub(super) fn note_result(&mut self, clients: u64, had_effect: bool) -> bool {
        self.futile = if had_effect { 0 } else { self.futile + clients };
        self.futile >= FUTILE_MAX
    }

    /// Records that a rebalance has given up. This node's load report then pauses automatic rebalances on all nodes.
    pub(super) fn note_give_up(&mut self) {
        self.paused_until = self.now + (FIRST_PAUSE_S << self.give_ups.min(DOUBLINGS_MAX));
        self.give_ups = self.give_ups.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds `seconds` samples to `watch`, each with a queueing delay of 2 s and one more session. `generations` has
    /// the generation of node 0, node 1 and so on.
    fn pass(watch: &mut Watch, seconds: u64, generations: &[u64]) -> LoadReport {
        for _ in 0..seconds {
            let members = (0..).map(NodeId).zip(generations.iter().copied()).collect();
            watch.sample(Sample {
                members,
                is_ready: true,
                sessions: watch.now,
                wait: (Duration::from_secs(2), false),
            });
        }
        watch.report(Balancing::Even, Duration::from_secs(20))
    }

    #[test]
    fn the_connections_are_compared_once_after_a_node_has_joined_and_the_members_are_stable() {
        let mut watch = Watch::default();
        assert_eq!(pass(&mut watch, STABLE_S, &[1, 1, 1]).departure_s, None);
        assert_eq!(pass(&mut watch, STABLE_S, &[1, 2, 1]).departure_s, Some(STABLE_S - 1));
        assert!(!watch.is_comparison_due());
        pass(&mut watch, 1, &[1, 2, 1]);
        assert!(watch.is_comparison_due());
        watch.note_compared();
        pass(&mut watch, 600, &[1, 2]);
        assert!(!watch.is_comparison_due());
    }

    #[test]
    fn the_pause_after_giving_up_doubles_and_ends_when_the_members_change() {
        let mut watch = Watch::default();
        pass(&mut watch, 1, &[1, 1]);
        for pause in [FIRST_PAUSE_S, 2 * FIRST_PAUSE_S] {
            watch.note_give_up();
            assert!(pass(&mut watch, pause - 1, &[1, 1]).is_paused);
            assert!(!pass(&mut watch, 1, &[1, 1]).is_paused);
        }
        watch.note_give_up();
        assert!(!pass(&mut watch, 1, &[1, 1, 1]).is_paused);
    }

    #[test]
    fn the_clients_of_ineffective_rebalances_add_up_until_the_node_gives_up() {
        let mut watch = Watch::default();
        let results = [(6, false), (6, true), (6, false), (6, false)];
        assert_eq!(
            results.map(|(clients, had_effect)| watch.note_result(clients, had_effect)),
            [false, false, false, true]
        );
    }

    #[test]
    fn only_recent_sessions_count_as_gained_and_correcting_an_overshoot_is_not_recorded_as_an_overload() {
        let mut watch = Watch::default();
        assert_eq!(pass(&mut watch, 600, &[1]).gained, OVERSHOOT_S - 1);
        for (motive, ago) in [(Motive::Backlog, 10), (Motive::Overshoot, 20)] {
            watch.note_relief(motive);
            assert_eq!(pass(&mut watch, 10, &[1]).relieved_s, Some(ago));
        }
    }

    /// Feeds samples with a high queueing delay to `watch`. Each step is a number of seconds and the members'
    /// generations. Returns whether that delay then counts as an overload with the default `cluster.balance`.
    fn counts_wait(watch: &mut Watch, steps: &[(u64, &[u64])]) -> bool {
        for (seconds, generations) in steps {
            pass(watch, *seconds, generations);
        }
        watch.report(Balancing::Backlog, Duration::from_secs(20)).overload == Some(Motive::Wait)
    }

    #[test]
    fn by_default_a_sustained_queueing_delay_counts_for_two_minutes_after_the_cluster_has_grown() {
        let mut watch = Watch::default();
        assert!(!counts_wait(&mut watch, &[(1, &[1]), (30, &[1, 1])]), "the cluster has only formed");
        assert!(counts_wait(&mut watch, &[(GROWTH_S, &[1, 1, 1])]));
        assert_eq!(watch.report(Balancing::Never, Duration::from_secs(20)).overload, None);
        assert!(!counts_wait(&mut watch, &[(1, &[1, 1, 1])]));
    }

    #[test]
    fn a_node_that_replaces_another_is_no_growth() {
        let mut watch = Watch::default();
        assert!(!counts_wait(&mut watch, &[(30, &[1, 1]), (STABLE_S, &[1, 2])]));
        assert!(!counts_wait(&mut watch, &[(REPLACEMENT_S, &[1]), (STABLE_S, &[1, 3])]));
        assert_eq!(watch.former_size, 2);
        assert!(counts_wait(&mut watch, &[(1, &[1, 3, 1])]));

        let mut watch = Watch::default();
        let steps: [(u64, &[u64]); 3] = [(30, &[1, 1]), (REPLACEMENT_S + 1, &[1]), (1, &[1, 2])];
        assert!(counts_wait(&mut watch, &steps), "a scale-out long after a scale-in");
    }

    #[test]
    fn without_cluster_growth_a_sustained_queueing_delay_moves_clients_only_with_balance_even() {
        let mut watch = Watch::default();
        assert_eq!(pass(&mut watch, 30, &[1]).overload, Some(Motive::Wait));
        for balancing in [Balancing::Never, Balancing::Backlog] {
            assert_eq!(watch.report(balancing, Duration::from_secs(20)).overload, None);
        }
    }
}

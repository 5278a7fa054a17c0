//! What a node knows about the erasures that its cluster's disks may have missed. It performs no I/O.
//!
//! Each node records which peers run. After a restart it has a *doubt*, because those peers may have accepted an
//! erasure while it was down. The doubt ends when the node meets a node of the same cluster that has none, or when
//! every node that may have been the last to run has returned with its disk.
//!
//! Invariant: a peer with a new disk or a stale disk does not end a doubt merely by joining. It adopts the doubt.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// What a node knows about erasures of stored events that its disk may have missed. Nodes exchange it, and save it in
/// their data directories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Knowledge {
    /// The earliest time at which this node, or any node whose `Knowledge` it has merged, first started, in Unix
    /// milliseconds. A later value than a peer's identifies a node with a new disk.
    since_ms: u64,
    doubt: Option<Doubt>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Doubt {
    /// Events stored before this time may have been erased on other nodes.
    before_ms: u64,
    /// The nodes that may have kept running after this one stopped.
    awaited: BTreeSet<u16>,
    /// The nodes that are known to have started again with their old disks.
    returned: BTreeSet<u16>,
}

impl Knowledge {
    /// The state of a node that starts for the first time, and so cannot have missed an erasure.
    pub(super) fn new(now_ms: u64) -> Knowledge {
        Knowledge { since_ms: now_ms, doubt: None }
    }

    /// The state of node `me` after a restart. It may have missed erasures that the peers `running` accepted, because
    /// those were alive when its last process ended.
    pub(super) fn after_restart(self, me: u16, running: &BTreeSet<u16>, now_ms: u64) -> Knowledge {
        let first = || Doubt { before_ms: now_ms, awaited: BTreeSet::new(), returned: BTreeSet::from([me]) };
        let mut doubt = self.doubt.unwrap_or_else(first);
        doubt.returned.retain(|node| *node == me);
        if !running.is_empty() {
            doubt.awaited.extend(running);
            doubt.before_ms = now_ms;
        }
        Knowledge { doubt: doubt.unless_resolved(), ..self }
    }

    /// Merges what a peer knows about missed erasures. Once the peer has merged this node's too, both are equal.
    pub(super) fn merge(&mut self, peer: Knowledge) {
        // If only one of the two nodes suspects a missed erasure (has a `Doubt`), the other clears that suspicion. But
        // if the other first started later, it has a new disk, and the events from before that start stay suspect.
        let against = |doubt: Doubt, own_ms: u64, other_ms: u64| {
            (own_ms < other_ms).then(|| Doubt { before_ms: doubt.before_ms.min(other_ms), ..doubt })
        };
        self.doubt = match (self.doubt.take(), peer.doubt) {
            (Some(own), Some(other)) => own.union(other).unless_resolved(),
            (Some(own), None) => against(own, self.since_ms, peer.since_ms),
            (None, Some(other)) => against(other, peer.since_ms, self.since_ms),
            (None, None) => None,
        };
        self.since_ms = self.since_ms.min(peer.since_ms);
    }

    pub(super) fn dismiss_doubt(&mut self) {
        self.doubt = None;
    }

    /// The time before which stored events may have been erased on other nodes. `None` if no erasure can have been
    /// missed.
    pub(crate) fn doubts_before_ms(&self) -> Option<u64> {
        self.doubt.as_ref().map(|doubt| doubt.before_ms)
    }

    /// The ordinals of the nodes that may know of a missed erasure, and have not yet returned with their disks.
    pub(super) fn missing(&self) -> impl Iterator<Item = &u16> {
        self.doubt.iter().flat_map(|doubt| doubt.awaited.difference(&doubt.returned))
    }
}

impl Doubt {
    fn union(mut self, other: Doubt) -> Doubt {
        self.awaited.extend(other.awaited);
        self.returned.extend(other.returned);
        Doubt { before_ms: self.before_ms.min(other.before_ms), ..self }
    }

    fn unless_resolved(self) -> Option<Doubt> {
        (!self.awaited.is_subset(&self.returned)).then_some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The `Knowledge` of node `me` after a restart at `now_ms`, in a cluster that was formed at time 1.
    fn restarted(me: u16, running: &[u16], now_ms: u64) -> Knowledge {
        Knowledge::new(1).after_restart(me, &running.iter().copied().collect(), now_ms)
    }

    fn meet(one: &mut Knowledge, other: &mut Knowledge) -> Option<u64> {
        let sent = one.clone();
        one.merge(other.clone());
        other.merge(sent);
        assert_eq!(one, other);
        one.doubts_before_ms()
    }

    #[test]
    fn two_stale_nodes_suspect_missed_erasures_until_the_last_node_to_run_returns() {
        let (mut a, mut b, mut last) = (restarted(1, &[2, 3], 50), restarted(2, &[1, 3], 60), restarted(3, &[], 70));
        assert_eq!(meet(&mut a, &mut b), Some(50));
        assert_eq!([meet(&mut a, &mut last), meet(&mut a, &mut b)], [None, None]);
    }

    #[test]
    fn nodes_that_stopped_together_suspect_no_missed_erasure_once_all_are_back() {
        let (mut a, mut b, mut c) = (restarted(1, &[2, 3], 50), restarted(2, &[1, 3], 50), restarted(3, &[1, 2], 50));
        assert_eq!([meet(&mut a, &mut b), meet(&mut b, &mut c)], [Some(50), None]);
    }

    #[test]
    fn a_node_with_a_new_disk_rules_out_only_erasures_of_later_events_even_under_an_awaited_ordinal() {
        let (mut stale, mut new) = (restarted(1, &[2], 50), Knowledge::new(30));
        assert_eq!(meet(&mut stale, &mut new), Some(30));
        let mut again = new.after_restart(2, &BTreeSet::new(), 90);
        assert_eq!(meet(&mut stale, &mut again), Some(30));
    }

    #[test]
    fn the_successor_of_a_node_that_kept_running_rules_out_missed_erasures() {
        let mut successor = Knowledge::new(30);
        meet(&mut successor, &mut Knowledge::new(1));
        assert_eq!(meet(&mut restarted(1, &[2], 50), &mut successor), None);
    }

    #[test]
    fn a_second_restart_extends_the_suspect_period_only_if_further_peers_kept_running() {
        let again = |running| restarted(1, &[2], 50).after_restart(1, &running, 90).doubts_before_ms();
        assert_eq!([again(BTreeSet::new()), again(BTreeSet::from([7]))], [Some(50), Some(90)]);
    }
}

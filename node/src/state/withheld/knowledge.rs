//! What a node knows about the erasures that its cluster's disks may have missed. It performs no I/O.
//!
//! Each node records which peers may accept erasures. After a restart it has a *doubt*, because those peers may have
//! accepted one while it was down. The doubt ends when the node meets a node of the same cluster that has none, or when
//! every node that may have been the last to run has returned with its disk.
//!
//! Nodes that stop together refuse erasures meanwhile, so half of them end their doubt. Fewer do not, because the others
//! may have run again. Each has only a part of the history, so they clear a stale disk only once all but one are back.
//!
//! Invariant: a peer with a new disk or a stale disk does not end a doubt merely by joining. It adopts the doubt.

use std::collections::BTreeSet;

use mesh::slot::COPIES;
use serde::{Deserialize, Serialize};

/// What a node knows about erasures of stored events that its disk may have missed. Nodes exchange it, and save it in
/// their data directories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Knowledge {
    /// The earliest time at which this node, or any node whose `Knowledge` it has merged, first started, in Unix
    /// milliseconds. A later value than a peer's identifies a node with a new disk.
    since_ms: u64,
    doubt: Option<Doubt>,
    /// `None` unless this node, or a node whose `Knowledge` it has merged, was among the last to run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    absent: Option<Absent>,
}

/// The nodes that stopped together with the last to run, and have not returned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Absent {
    /// When the others returned. The absent nodes know nothing about later events.
    since_ms: u64,
    nodes: BTreeSet<u16>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Doubt {
    /// Events stored before this time may have been erased on other nodes.
    before_ms: u64,
    /// The nodes that may have kept running after this one stopped.
    awaited: BTreeSet<u16>,
    /// The nodes that are known to have started again with their old disks.
    returned: BTreeSet<u16>,
    /// Whether the `awaited` nodes have drained together, and no node ran on.
    #[serde(default)]
    is_drained: bool,
    /// The last [`Absent::since_ms`] that this node knew of before it stopped.
    #[serde(default)]
    known_ms: u64,
    /// Set if a restart has added a second doubt, about newer events, to an unresolved one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    extension: Option<Extension>,
}

/// The part of a [`Doubt`] that a later restart has added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Extension {
    /// The doubt's `before_ms` without this part.
    from_ms: u64,
    /// The nodes that may have erased events from after `from_ms`.
    awaited: BTreeSet<u16>,
    returned: BTreeSet<u16>,
}

/// The peers of a process when it ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Peers {
    /// Those that may accept erasures afterwards.
    pub(crate) running: BTreeSet<u16>,
    /// Those that ran when its drain began.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) before_drain: BTreeSet<u16>,
}

impl Knowledge {
    /// The state of a node that starts for the first time, and so cannot have missed an erasure.
    pub(super) fn new(now_ms: u64) -> Knowledge {
        Knowledge { since_ms: now_ms, doubt: None, absent: None }
    }

    /// The state of node `me` after a restart. It may have missed erasures that the running `peers` accepted.
    pub(super) fn after_restart(self, me: u16, peers: &Peers, now_ms: u64) -> Knowledge {
        let known_ms = self.absent.as_ref().map_or(0, |absent| absent.since_ms);
        let first = Doubt { before_ms: now_ms, returned: BTreeSet::from([me]), known_ms, ..Doubt::default() };
        let doubt = match self.doubt {
            Some(doubt) => doubt.after_restart(me, &peers.running, now_ms),
            None if peers.running.is_empty() => {
                Doubt { awaited: &peers.before_drain | &BTreeSet::from([me]), is_drained: true, ..first }
            }
            None => Doubt { awaited: peers.running.clone(), ..first },
        };
        let doubt = doubt.unless_resolved();
        let mut nodes = self.absent.map_or_default(|absent| absent.nodes);
        nodes.extend(&peers.before_drain);
        let absent = doubt.as_ref().is_none_or(|doubt| doubt.is_drained).then_some(Absent { since_ms: now_ms, nodes });
        Knowledge { since_ms: self.since_ms, doubt, absent }
    }

    /// Merges what a peer knows about missed erasures. Once the peer has merged this node's too, both are equal.
    pub(super) fn merge(&mut self, peer: Knowledge) {
        self.absent = self.absent.take().into_iter().chain(peer.absent).reduce(|own, other| own.intersection(&other));
        // If only one of the two nodes suspects a missed erasure (has a `Doubt`), the other clears that suspicion. But
        // if the other first started later, it has a new disk, and the events from before that start stay suspect.
        let against = |doubt: Doubt, own_ms: u64, other_ms: u64| {
            if own_ms < other_ms { doubt.ending_at(other_ms) } else { self.absent.as_ref()?.remainder_of(doubt) }
        };
        self.doubt = match (self.doubt.take(), peer.doubt) {
            (Some(own), Some(other)) => {
                let absent = self.absent.as_ref();
                own.with_returned(absent).union(other.with_returned(absent)).unless_resolved()
            }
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

impl Absent {
    fn intersection(self, other: &Absent) -> Absent {
        Absent { since_ms: self.since_ms.min(other.since_ms), nodes: &self.nodes & &other.nodes }
    }

    /// What the nodes that have returned cannot rule out. An erasure is on two disks, so it is known unless both are
    /// absent.
    fn remainder_of(&self, doubt: Doubt) -> Option<Doubt> {
        let returned = &doubt.returned | &(&doubt.awaited - &self.nodes);
        let missing = doubt.awaited.difference(&returned).count();
        if doubt.is_drained || self.since_ms <= doubt.known_ms || missing < usize::from(COPIES) {
            return None;
        }
        Doubt { returned, extension: None, ..doubt }.ending_at(self.since_ms)
    }
}

impl Doubt {
    /// The doubt of node `me` after a further restart. The peers `running` may have erased newer events too.
    fn after_restart(mut self, me: u16, running: &BTreeSet<u16>, now_ms: u64) -> Doubt {
        self.returned.retain(|node| *node == me);
        if let Some(extension) = &mut self.extension {
            extension.returned.retain(|node| *node == me);
        }
        if !running.is_empty() {
            let from_ms = std::mem::replace(&mut self.before_ms, now_ms);
            let first = Extension { from_ms, awaited: BTreeSet::new(), returned: BTreeSet::from([me]) };
            self.extension.get_or_insert(first).awaited.extend(running);
            self.awaited.extend(running);
            self.is_drained = false;
        }
        self
    }

    /// Counts the nodes that have drained together as returned, unless they are `absent`. Those that no longer have a
    /// doubt do not list themselves.
    fn with_returned(mut self, absent: Option<&Absent>) -> Doubt {
        if let Some(absent) = absent.filter(|_| self.is_drained) {
            self.returned.extend(self.awaited.difference(&absent.nodes));
        }
        self
    }

    fn union(mut self, other: Doubt) -> Doubt {
        self.awaited.extend(other.awaited);
        self.returned.extend(other.returned);
        self.is_drained &= other.is_drained;
        self.known_ms = self.known_ms.min(other.known_ms);
        let extension = self.extension.into_iter().chain(other.extension).reduce(|one, other| Extension {
            from_ms: one.from_ms.min(other.from_ms),
            awaited: &one.awaited | &other.awaited,
            returned: &one.returned | &other.returned,
        });
        Doubt { before_ms: self.before_ms.min(other.before_ms), extension, ..self }
    }

    /// Drops the doubt about the events from `end_ms` on.
    fn ending_at(self, end_ms: u64) -> Option<Doubt> {
        Doubt { before_ms: self.before_ms.min(end_ms), ..self }.unless_resolved()
    }

    fn unless_resolved(mut self) -> Option<Doubt> {
        let is_over = |it: &mut Extension| self.before_ms <= it.from_ms || it.awaited.is_subset(&it.returned);
        if let Some(extension) = self.extension.take_if(is_over) {
            self.before_ms = self.before_ms.min(extension.from_ms);
        }
        let tolerated = if self.is_drained { self.awaited.len() / 2 } else { 0 };
        (self.awaited.difference(&self.returned).count() > tolerated).then_some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The `Knowledge` of node `me` after a restart at `now_ms`, in a cluster that was formed at time 1.
    fn restarted(me: u16, running: &[u16], now_ms: u64) -> Knowledge {
        Knowledge::new(1).after_restart(me, &peers(running, &[]), now_ms)
    }

    fn peers(running: &[u16], before_drain: &[u16]) -> Peers {
        Peers { running: running.iter().copied().collect(), before_drain: before_drain.iter().copied().collect() }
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
    fn nodes_that_were_killed_together_suspect_no_missed_erasure_once_all_are_back() {
        let (mut a, mut b, mut c) = (restarted(1, &[2, 3], 50), restarted(2, &[1, 3], 50), restarted(3, &[1, 2], 50));
        assert_eq!([meet(&mut a, &mut b), meet(&mut b, &mut c)], [Some(50), None]);
    }

    #[test]
    fn a_node_with_a_new_disk_rules_out_only_erasures_of_later_events_even_under_an_awaited_ordinal() {
        let (mut stale, mut new) = (restarted(1, &[2], 50), Knowledge::new(30));
        assert_eq!(meet(&mut stale, &mut new), Some(30));
        let mut again = new.after_restart(2, &Peers::default(), 90);
        assert_eq!(meet(&mut stale, &mut again), Some(30));
    }

    #[test]
    fn the_successor_of_a_node_that_kept_running_rules_out_missed_erasures() {
        let mut successor = Knowledge::new(30);
        meet(&mut successor, &mut Knowledge::new(1));
        assert_eq!(meet(&mut restarted(1, &[2], 50), &mut successor), None);
    }

    #[test]
    fn a_second_restart_hides_newer_events_only_until_the_peers_of_the_last_run_are_back() {
        let again = |me, running| restarted(me, &[1, 2, 3], 50).after_restart(me, &peers(running, &[]), 90);
        assert_eq!([again(1, &[]).doubts_before_ms(), again(1, &[2]).doubts_before_ms()], [Some(50), Some(90)]);
        assert_eq!(meet(&mut again(1, &[2]), &mut again(2, &[1])), Some(50));
    }

    /// Node `me` after a restart at time 40. It had drained together with the other nodes up to `last`.
    fn drained(me: u16, last: u16) -> Knowledge {
        let others = Vec::from_iter((1..=last).filter(|node| *node != me));
        Knowledge::new(1).after_restart(me, &peers(&[], &others), 40)
    }

    #[test]
    fn nodes_that_drained_together_suspect_no_missed_erasure_once_half_are_back() {
        assert_eq!([drained(1, 2).doubts_before_ms(), drained(1, 3).doubts_before_ms()], [None, Some(40)]);
        assert_eq!([3, 4, 5].map(|last| meet(&mut drained(1, last), &mut drained(2, last))), [None, None, Some(40)]);
    }

    #[test]
    fn nodes_that_drained_together_clear_a_stale_node_once_all_but_one_are_back() {
        let mut first = drained(1, 4);
        meet(&mut first, &mut drained(2, 4));
        let mut restarted_later = first.clone().after_restart(2, &peers(&[1, 3, 4], &[]), 60);
        assert_eq!(meet(&mut restarted_later, &mut first), None);
        let mut stale = restarted(9, &[1, 2, 3, 4], 50);
        assert_eq!(meet(&mut stale, &mut first), Some(40));
        assert_eq!(Vec::from_iter(stale.missing()), [&3, &4]);
        assert_eq!([meet(&mut stale, &mut drained(3, 4)), meet(&mut stale, &mut drained(4, 4))], [Some(40), None]);
    }
}

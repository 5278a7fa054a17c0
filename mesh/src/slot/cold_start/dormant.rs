//! Dormant slots: those that have history or saved state on some node and no owner, as after a stop of the whole
//! cluster.
//!
//! Every node advertises what it holds of such a slot, and all nodes pick the same one to open it. The epoch continues
//! if the last owner and its replica both shut down gracefully, and their saved terms show that no other node can have
//! committed a frame since: any later owner would have needed one of the two. Otherwise the node with the best log
//! starts a new epoch.
//!
//! Invariant: advertisements expire unless they are repeated, so a lost or outdated one delays a slot and never blocks
//! it.

use std::{cmp::Reverse, collections::BTreeMap};

use crate::{
    NodeId,
    wire::{
        notice::{Holding, Stopped},
        term::{Incarnation, ReplicaSet, Term},
    },
};

/// The ticks after which a node's advertisement of what it stores of a slot expires, unless it is repeated.
const EXPIRY_TICKS: u32 = 60;

/// Evidence, from the states saved at shutdown, that an ownerless slot can continue its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Proof {
    /// The node that resumes the slot.
    pub(crate) node: NodeId,
    /// The term that the resuming node saved.
    pub(crate) term: Term,
    /// An upper bound on the numbers of the slot's terms, including proposed ones.
    pub(crate) highest: u32,
}

#[derive(Debug, Default)]
struct Entry {
    /// Ticks since the slot became dormant here.
    age: u32,
    /// Each node's advertisement, including this node's, with the slot's `age` when it was received.
    holdings: BTreeMap<NodeId, (Holding, u32)>,
}

/// One shard's dormant slots (those with history but no owner), with what each node stores of them.
#[derive(Debug, Default)]
pub(crate) struct Dormant(BTreeMap<u16, Entry>);

impl Dormant {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, slot: u16) -> bool {
        self.0.contains_key(&slot)
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = u16> {
        self.0.keys().copied()
    }

    /// Ticks since the slot became dormant.
    pub(super) fn age(&self, slot: u16) -> u32 {
        self.0.get(&slot).map_or(0, |entry| entry.age)
    }

    /// Records or refreshes what a node holds, and returns whether that differs from before.
    pub(crate) fn note(&mut self, slot: u16, node: NodeId, holding: Holding) -> bool {
        let entry = self.0.entry(slot).or_default();
        entry.holdings.insert(node, (holding, entry.age)).is_none_or(|(before, _)| before != holding)
    }

    /// Removes a slot that now has an owner.
    pub(crate) fn remove(&mut self, slot: u16) {
        self.0.remove(&slot);
    }

    /// Drops the advertisements of a node whose link is down.
    pub(super) fn forget_node(&mut self, node: NodeId) {
        for entry in self.0.values_mut() {
            entry.holdings.remove(&node);
        }
    }

    /// Advances by one tick and drops expired advertisements.
    pub(crate) fn tick(&mut self) {
        self.0.retain(|_, Entry { age, holdings }| {
            *age = age.saturating_add(1);
            holdings.retain(|_, (_, received)| *age - *received < EXPIRY_TICKS);
            !holdings.is_empty()
        });
    }

    /// The highest offset that `node` stores of the slot; 0 if it advertised none.
    pub(super) fn last_on(&self, slot: u16, node: NodeId) -> u64 {
        self.holding(slot, node).map_or(0, |holding| holding.last)
    }

    /// The node that is to open the slot; `None` if no node has anything to continue from.
    pub(crate) fn opener(&self, slot: u16) -> Option<NodeId> {
        // Prefer a log without holes: frames from other disks are appended to it, which preserves the order only if
        // they are newer.
        let best = || {
            let stored = self.holdings(slot).filter(|(_, holding)| holding.last > 0);
            stored.max_by_key(|(node, holding)| (holding.complete, holding.last, Reverse(*node))).map(|(node, _)| node)
        };
        self.proof(slot).map(|proof| proof.node).or_else(best)
    }

    pub(super) fn proof(&self, slot: u16) -> Option<Proof> {
        let proofs = self.holdings(slot).filter_map(|(node, holding)| {
            let own = holding.stopped.filter(|own| own.resumable)?;
            let ReplicaSet { owner, replica, .. } = own.term.triple;
            let of_partner = match replica {
                None => 0,
                Some(replica) if node == owner.node => {
                    let partner = self.saved_by(slot, replica, &own.term)?;
                    let stayed = partner.term.id.number <= own.term.id.number;
                    (stayed || renews(&partner.term, &own)).then_some(partner.highest)?
                }
                // `node` was the replica. It may resume only if the owner shut down before it learned of this term, so
                // that nothing was committed in it.
                Some(_) => {
                    let partner = self.saved_by(slot, owner, &own.term)?;
                    let never_led = partner.term.id.number < own.term.id.number;
                    (never_led && !renews(&own.term, &partner)).then_some(partner.highest)?
                }
            };
            Some(Proof { node, term: own.term, highest: own.highest.max(of_partner) })
        });
        proofs.max_by_key(|proof| (proof.term.id.number, proof.term.id.lineage))
    }

    /// The latest term that any node saved.
    pub(crate) fn last_term(&self, slot: u16) -> Option<Term> {
        self.stopped(slot).map(|stopped| stopped.term).max_by_key(|term| term.id.number)
    }

    /// The state that this incarnation saved, if it was still in the epoch of `term` and had not requested a takeover
    /// by the witness.
    fn saved_by(&self, slot: u16, incarnation: Incarnation, term: &Term) -> Option<Stopped> {
        let stopped = self.holding(slot, incarnation.node)?.stopped?;
        (stopped.generation == incarnation.generation
            && stopped.term.id.lineage == term.id.lineage
            && !stopped.deserted)
            .then_some(stopped)
    }

    fn holding(&self, slot: u16, node: NodeId) -> Option<Holding> {
        self.0.get(&slot)?.holdings.get(&node).map(|(holding, _)| *holding)
    }

    fn holdings(&self, slot: u16) -> impl Iterator<Item = (NodeId, Holding)> {
        self.0.get(&slot).into_iter().flat_map(|entry| &entry.holdings).map(|(node, (holding, _))| (*node, *holding))
    }

    fn stopped(&self, slot: u16) -> impl Iterator<Item = Stopped> {
        self.holdings(slot).filter_map(|(_, holding)| holding.stopped)
    }
}

/// Whether `next` directly follows the term saved in `owner` and keeps the same owner. That owner shut down before it
/// entered `next`, so nothing was committed in `next`.
fn renews(next: &Term, owner: &Stopped) -> bool {
    let was_owner = owner.resumable && owner.term.triple.owner.generation == owner.generation;
    was_owner && next.parent == owner.term.id && next.triple.owner == owner.term.triple.owner
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::term::TermId;

    fn term(number: u32) -> Term {
        let incarnation = |node| Incarnation { node: NodeId(node), generation: 5 };
        let id = TermId { number, lineage: 7 };
        Term {
            id,
            parent: id,
            triple: ReplicaSet { owner: incarnation(0), replica: Some(incarnation(1)), witness: Some(incarnation(2)) },
        }
    }

    fn stopped(number: u32) -> Stopped {
        Stopped { generation: 5, term: term(number), highest: number, deserted: false, resumable: false }
    }

    fn with_replica(replica: Option<Stopped>) -> Dormant {
        let mut dormant = Dormant::default();
        let owner = Stopped { resumable: true, ..stopped(3) };
        dormant.note(9, NodeId(0), Holding { last: 10, complete: true, stopped: Some(owner) });
        dormant.note(9, NodeId(1), Holding { last: 20, complete: true, stopped: replica });
        dormant
    }

    #[test]
    fn the_owner_resumes_above_every_vote_if_its_replica_stopped_in_the_same_term_or_an_earlier_one() {
        for (replica, highest) in [(stopped(3), 3), (stopped(2), 3), (Stopped { highest: 4, ..stopped(3) }, 4)] {
            let dormant = with_replica(Some(replica));
            assert_eq!(dormant.proof(9), Some(Proof { node: NodeId(0), term: term(3), highest }));
            assert_eq!(dormant.opener(9), Some(NodeId(0)));
        }
    }

    #[test]
    fn a_replica_that_may_have_gone_on_proves_nothing_and_the_longest_log_opens() {
        let other_epoch = Term { id: TermId { number: 3, lineage: 8 }, ..term(3) };
        for replica in [
            None,
            Some(stopped(4)),
            Some(Stopped { generation: 6, ..stopped(3) }),
            Some(Stopped { deserted: true, ..stopped(3) }),
            Some(Stopped { term: other_epoch, ..stopped(3) }),
        ] {
            let dormant = with_replica(replica);
            assert_eq!((dormant.proof(9), dormant.opener(9)), (None, Some(NodeId(1))), "{replica:?}");
        }
    }

    #[test]
    fn exactly_one_of_the_pair_resumes_when_only_one_learned_of_the_next_term() {
        let before = term(3);
        let renewed = Term { parent: before.id, ..term(4) };
        let dormant = with_replica(Some(Stopped { term: renewed, resumable: true, ..stopped(4) }));
        assert_eq!(dormant.proof(9), Some(Proof { node: NodeId(0), term: before, highest: 4 }));

        let ReplicaSet { owner, replica, witness } = before.triple;
        let handed_over =
            Term { triple: ReplicaSet { owner: replica.unwrap(), replica: Some(owner), witness }, ..renewed };
        let mut dormant = with_replica(Some(Stopped { resumable: true, ..stopped(3) }));
        let former_owner = Stopped { term: handed_over, resumable: true, ..stopped(4) };
        dormant.note(9, NodeId(0), Holding { last: 10, complete: true, stopped: Some(former_owner) });
        assert_eq!(dormant.proof(9), Some(Proof { node: NodeId(0), term: handed_over, highest: 4 }));
    }

    #[test]
    fn a_log_with_holes_loses_to_a_shorter_complete_one_until_that_advertisement_expires() {
        let mut dormant = Dormant::default();
        dormant.note(9, NodeId(0), Holding { last: 10, complete: true, stopped: None });
        for _ in 0..EXPIRY_TICKS {
            dormant.note(9, NodeId(1), Holding { last: 20, complete: false, stopped: None });
            assert_eq!(dormant.opener(9), Some(NodeId(0)));
            dormant.tick();
        }
        assert_eq!(dormant.opener(9), Some(NodeId(1)));
    }
}

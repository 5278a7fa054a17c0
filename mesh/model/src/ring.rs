//! The replica sets and term numbers that a member may propose, with nodes taken in ring order.
//!
//! A proposed replica set consists of distinct nodes, each in its current incarnation.

use crate::{
    bounds::{Bounds, Changes},
    state::{NONE, OWNER, REPLICA, ReplicaSet, State, WITNESS},
};

/// The replica sets that `node`, a member of `term`, may propose for the next term. A replica that `yields` cannot take
/// over itself and proposes the witness as owner.
pub(crate) fn proposals(state: &State, term: u8, node: u8, yields: bool, bounds: &Bounds) -> Vec<ReplicaSet> {
    let nodes = bounds.nodes;
    let replica_set = state.term(term).replica_set;
    let at = |role: usize| replica_set[role].map_or(NONE, |member| member.node);
    let (owner, replica, witness) = (at(OWNER), at(REPLICA), at(WITNESS));
    // The next node on the ring that is not in the replica set.
    let spare = (1..nodes).map(|step| (owner + step) % nodes).find(|node| ![owner, replica, witness].contains(node));
    let or = |other: u8| spare.unwrap_or(other);
    let mut proposals = if replica == NONE {
        let after = |step: u8| if step < nodes { (node + step) % nodes } else { NONE };
        vec![[node, after(1), after(2)]]
    } else if yields {
        vec![[witness, replica, or(owner)]]
    } else if node == replica {
        vec![[replica, witness, or(owner)]]
    } else {
        vec![
            // The replica does not respond: the witness becomes the replica.
            [owner, witness, or(replica)],
            // The witness is gone or has restarted.
            [owner, replica, or(witness)],
            // Handover to the replica, to the witness, or to a node that joined.
            [replica, witness, or(owner)],
            [witness, owner, replica],
            [spare.unwrap_or(NONE), owner, replica],
        ]
    };
    proposals.retain(|nodes| nodes[OWNER] != NONE && nodes[REPLICA] != NONE);
    if bounds.changes == Changes::Failover {
        proposals.retain(|nodes| nodes[OWNER] == node || yields);
    }
    let members = |nodes: [u8; 3]| nodes.map(|node| (node != NONE).then(|| state.member(node)));
    proposals.into_iter().map(members).collect()
}

/// The possible numbers of a new term: the next number, or one above the highest term of all other epochs.
pub(crate) fn numbers(state: &State, number: u8, epoch: u8) -> impl Iterator<Item = u8> {
    let next = number + 1;
    let foreign = state.terms().iter().filter(move |term| term.epoch != epoch).map(|term| term.number + 1).max();
    std::iter::once(next).chain(foreign.filter(|number| *number > next))
}

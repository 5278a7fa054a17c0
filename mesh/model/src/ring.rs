//! The replica sets and term numbers that a member may propose, with nodes taken in ring order.
//!
//! A proposed replica set consists of distinct nodes, each in its current incarnation.

use crate::{
    rules::{Bounds, Changes},
    state::{NONE, OWNER, REPLICA, State, Triple, WITNESS},
};

/// The replica sets that `node`, a member of `term`, may propose for the next term. A replica that `yields` cannot take
/// over itself and proposes the witness as owner.
pub(crate) fn wanted(state: &State, term: u8, node: u8, lets: bool, bounds: &Bounds) -> Vec<Triple> {
    let nodes = bounds.nodes;
    let triple = state.term(term).triple;
    let at = |seat: usize| triple[seat].map_or(NONE, |member| member.node);
    let (owner, replica, witness) = (at(OWNER), at(REPLICA), at(WITNESS));
    // The next node on the ring that is not in the replica set.
    let spare = (1..nodes).map(|step| (owner + step) % nodes).find(|node| ![owner, replica, witness].contains(node));
    let or = |other: u8| spare.unwrap_or(other);
    let mut wanted = if replica == NONE {
        let after = |step: u8| if step < nodes { (node + step) % nodes } else { NONE };
        vec![[node, after(1), after(2)]]
    } else if lets {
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
    wanted.retain(|nodes| nodes[OWNER] != NONE && nodes[REPLICA] != NONE);
    if bounds.changes == Changes::Failover {
        wanted.retain(|nodes| nodes[OWNER] == node || lets);
    }
    let seated = |nodes: [u8; 3]| nodes.map(|node| (node != NONE).then(|| state.member(node)));
    wanted.into_iter().map(seated).collect()
}

/// The possible numbers of a new term: the next number, or one above the highest term of all other lineages.
pub(crate) fn numbers(state: &State, number: u8, lineage: u8) -> impl Iterator<Item = u8> {
    let next = number + 1;
    let foreign = state.terms().iter().filter(move |term| term.lineage != lineage).map(|term| term.number + 1).max();
    std::iter::once(next).chain(foreign.filter(|number| *number > next))
}

//! Tests of which incarnations may vote.

use super::*;
use crate::wire::term::{Incarnation, ReplicaSet, Term, TermId, TermMessage};

/// A lagging shard may send a vote request over a newer link, so the request can reach a voter that has restarted
/// since.
#[test]
fn a_restarted_member_has_no_vote() {
    for (generation, votes) in [(1, true), (0, false)] {
        let (mut world, number) = (World::new(3), room_of(0, 3).slot());
        let incarnation = |node, generation| Incarnation { node: NodeId(node), generation };
        let (owner, replica, witness) = (incarnation(0, 1), incarnation(1, 1), incarnation(2, generation));
        let id = TermId { number: 1, lineage: 7 };
        let term = Term::first(id, ReplicaSet { owner, replica: Some(replica), witness: Some(witness) });
        let replica_set = ReplicaSet { owner: replica, replica: Some(witness), witness: None };
        let next = Term { id: TermId { number: 2, ..id }, parent: id, triple: replica_set };
        let request = Control::Slot { slot: number, say: TermMessage::Ask { term, next } }.encode();
        world.nodes[2].slots.handle_frame(replica.node, &request, world.now, world.now_ms).unwrap();
        let entered = world.nodes[2].slots.term_report(number).term;
        assert_eq!(
            entered,
            Some(if votes { next } else { term }),
            "the witness was incarnation {generation} of the node"
        );
    }
}

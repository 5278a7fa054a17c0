//! Reports a slot's replica set as this node knows it, and picks the most reliable of several nodes' reports.
//!
//! Invariant: the owner's report wins. Other nodes' reports may be stale, and are used only if no node owns the slot.

use std::cmp::Reverse;

use crate::wire::{
    request::{Part, TermReport},
    term::Term,
};

impl TermReport {
    /// The most reliable of several nodes' reports, or the default if none knows a term. Between owners of two epochs,
    /// this picks the one that will win the merge.
    pub fn best(known: impl IntoIterator<Item = TermReport>) -> TermReport {
        known.into_iter().fold(TermReport::default(), |best, other| if other.is_better(&best) { other } else { best })
    }

    /// Whether the reporting node owns the slot.
    pub fn leads(&self) -> bool {
        matches!(self.part, Part::Owner { .. })
    }

    fn is_better(&self, other: &TermReport) -> bool {
        match (self.term, other.term) {
            (None, _) => false,
            (Some(_), None) => true,
            (Some(mine), Some(theirs)) if self.leads() && other.leads() && mine.id.lineage != theirs.id.lineage => {
                mine.outranks(&theirs)
            }
            // The owner knows more about its term than the other members of the replica set.
            (Some(mine), Some(theirs)) => {
                let rank = |report: &TermReport, term: &Term| {
                    (report.leads(), term.id.number, Reverse(part_rank(report.part)))
                };
                rank(self, &mine) > rank(other, &theirs)
            }
        }
    }
}

/// Ranks reports by role, lowest first. Only a node that holds a copy knows whether it is in sync.
fn part_rank(part: Part) -> u8 {
    match part {
        Part::Owner { .. } => 0,
        Part::Replica { .. } => 1,
        Part::Witness => 2,
        Part::None => 3,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        NodeId,
        wire::term::{Incarnation, ReplicaSet, TermId},
    };

    fn report(number: u32, epoch: u64, replica: bool, part: Part) -> TermReport {
        let incarnation = |node| Incarnation { node: NodeId(node), generation: 1 };
        let id = TermId { number, lineage: epoch };
        let replica_set = ReplicaSet { owner: incarnation(0), replica: replica.then(|| incarnation(1)), witness: None };
        TermReport { term: Some(Term { id, parent: id, triple: replica_set }), part }
    }

    #[test]
    fn the_owners_report_wins_over_a_non_owners_higher_term() {
        let leads = report(3, 7, true, Part::Owner { copied: true });
        let non_owners =
            [report(9, 7, true, Part::None), report(9, 7, true, Part::Replica { whole: true }), TermReport::default()];
        for order in [
            [leads, non_owners[0], non_owners[1]],
            [non_owners[0], leads, non_owners[2]],
            [non_owners[2], non_owners[1], leads],
        ] {
            assert_eq!(TermReport::best(order), leads);
        }
        assert_eq!(TermReport::best(non_owners), non_owners[1], "without an owner, the replica's report wins");
        assert_eq!(TermReport::best([]), TermReport::default());
    }

    #[test]
    fn the_owner_with_the_higher_term_wins() {
        let (fenced, leads) =
            (report(3, 7, true, Part::Owner { copied: true }), report(4, 7, false, Part::Owner { copied: false }));
        assert_eq!((TermReport::best([fenced, leads]), TermReport::best([leads, fenced])), (leads, leads));
    }

    #[test]
    fn between_two_epochs_the_merge_winner_is_reported() {
        let alone = report(9, 7, false, Part::Owner { copied: false });
        let pair = report(3, 8, true, Part::Owner { copied: true });
        assert_eq!((TermReport::best([alone, pair]), TermReport::best([pair, alone])), (pair, pair));
    }
}

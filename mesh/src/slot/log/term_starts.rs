//! The first offset of each term in a slot's log, like Kafka's leader epoch cache.
//!
//! An owner has the whole log before it assigns an offset. So, as with Raft's log matching, two logs that agree on the
//! term of a frame agree on all earlier frames.
//!
//! Invariant: the first offsets rise. Only the newest [`MAX`] terms are remembered, and the terms of older frames are
//! unknown.

use std::{collections::VecDeque, ops::Range};

use crate::wire::term::{Known, TermId};

/// The number of terms remembered. A replica whose log ends before all of them is backfilled from scratch.
const MAX: usize = 64;
/// A placeholder term number for the offsets that a log skipped when it was resumed from saved state.
const SKIPPED: u32 = u32::MAX;

/// The offsets that a log skipped when it was resumed. A disk that has frames there continued the same saved state
/// earlier, before other data directories were copied back.
#[derive(Debug, Default)]
pub(crate) struct Skipped(Vec<Range<u64>>);

impl Skipped {
    pub(crate) fn contains(&self, n: u64) -> bool {
        self.0.iter().any(|range| range.contains(&n))
    }
}

/// The first offset of each recent term, oldest first.
#[derive(Debug)]
pub(crate) struct TermStarts(VecDeque<(u64, TermId)>);

impl TermStarts {
    /// A log whose frames so far all belong to `term`.
    pub(crate) fn new(term: TermId) -> TermStarts {
        TermStarts(VecDeque::from([(0, term)]))
    }

    /// The term history of a log that was read from disk. Offsets up to `last` belong to `epoch`, in unknown terms; the
    /// epoch of the later ones up to `head` is unknown.
    pub(crate) fn stored(epoch: u64, last: u64, head: u64) -> TermStarts {
        let mut starts = TermStarts::new(TermId { number: 0, lineage: epoch });
        if head > last {
            starts.note(last + 1, TermId::default());
        }
        starts
    }

    /// Wraps the (first offset, term) pairs that another node sent.
    pub(crate) fn from_peer(starts: Vec<(u64, TermId)>) -> TermStarts {
        TermStarts(starts.into())
    }

    /// The term in which offset `n` was assigned, if it is still remembered.
    pub(crate) fn term_at(&self, n: u64) -> Option<TermId> {
        self.0.iter().rev().find(|(first, _)| *first <= n).map(|(_, term)| *term)
    }

    /// Records that `term` starts at offset `n`, unless it is already the latest term.
    pub(crate) fn note(&mut self, n: u64, term: TermId) {
        if self.0.back().is_none_or(|(_, last)| *last != term) {
            // A term without frames matters only if it is the last of its epoch. Every move of a quiet slot leaves one.
            self.0.pop_back_if(|(first, last)| *first == n && last.lineage == term.lineage);
            self.0.push_back((n, term));
        }
        if self.0.len() > MAX {
            self.0.pop_front();
        }
    }

    /// Records that the log has no frames at `offsets`, which follow its last one.
    pub(crate) fn skip(&mut self, offsets: Range<u64>) {
        let term = self.term_at(offsets.end).unwrap_or_default();
        self.note(offsets.start, TermId { number: SKIPPED, ..term });
        self.note(offsets.end, term);
    }

    pub(crate) fn skipped(&self) -> Skipped {
        let skips = self.iter().zip(self.iter().skip(1)).filter(|((_, term), _)| term.number == SKIPPED);
        Skipped(skips.map(|((first, _), (end, _))| first..end).collect())
    }

    /// Reassigns all offsets from `n` on to `term`.
    pub(crate) fn begin_again(&mut self, n: u64, term: TermId) {
        self.0.retain(|(first, _)| *first < n);
        self.note(n, term);
    }

    /// The last offset of each recent epoch, for a log that ends at `end`.
    pub(crate) fn known(&self, end: u64) -> Known {
        let mut known: Vec<(u64, u64)> = Vec::new();
        let ends = self.0.iter().skip(1).map(|(first, _)| first.saturating_sub(1)).chain([end]);
        for ((_, term), end) in self.0.iter().zip(ends) {
            match known.last_mut() {
                Some((epoch, last)) if *epoch == term.lineage => *last = end,
                Some(_) | None => known.push((term.lineage, end)),
            }
        }
        let mut newest = Known::default();
        let skip = known.len().saturating_sub(newest.len());
        newest.iter_mut().zip(known.into_iter().skip(skip)).for_each(|(place, epoch)| *place = epoch);
        newest
    }

    /// The first offset of each term.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, TermId)> {
        self.0.iter().copied()
    }

    /// Replaces the terms that start at or before the offset `fence` with the owner's list `starts`, for a replica
    /// whose log begins after that offset.
    pub(crate) fn import(&mut self, starts: &[(u64, TermId)], fence: u64) {
        let newer: Vec<(u64, TermId)> = self.iter().filter(|(n, _)| *n > fence).collect();
        let older = starts.iter().copied().filter(|(n, _)| *n <= fence);
        self.0 = older.chain(newer).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_without_frames_do_not_displace_the_terms_of_the_frames() {
        let term = |lineage, number| TermId { number, lineage };
        let mut starts = TermStarts::new(term(7, 1));
        (2..=200).for_each(|number| starts.note(5, term(7, number)));
        assert_eq!(starts.iter().collect::<Vec<_>>(), [(0, term(7, 1)), (5, term(7, 200))]);
        starts.note(5, term(8, 1));
        starts.note(5, term(9, 1));
        assert_eq!(starts.known(6)[..3], [(7, 4), (8, 4), (9, 6)]);
    }
}

//! Remembers the log position of each recent publish by its source and sequence number, until its expiry time.
//!
//! A high-water mark is not enough: a publish can be resent after later ones, and must get its original position.
//!
//! Invariant: the newest `MAX` publishes stay until they expire. Older ones are evicted early once there are more than
//! `MARGIN` of them.

use std::{borrow::Borrow, time::Instant};

use super::rows::Rows;
use crate::slot::log::Position;

/// How many of the newest publishes the deduplication table always keeps until they expire. Older ones may be evicted
/// early.
pub(super) const MAX: usize = 16_384;
/// How far the number of remembered publishes may exceed `MAX`. An eviction visits every row, so it removes the excess
/// in one batch.
const MARGIN: usize = MAX / 8;
/// The column of a row that holds its expiry time.
const UNTIL: usize = 4;

/// A recent publish, remembered for deduplication: its sequence number, and the log position that it got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Remembered {
    pub(super) number: u64,
    pub(super) position: Position,
    /// A hash of the room, or 0 if unused. It distinguishes publishes with the same sender and sequence number.
    pub(super) tag: u32,
}

impl Remembered {
    fn of([number, lineage, n, tag, _]: [u64; 5]) -> Remembered {
        Remembered { number, position: Position { lineage, n }, tag: u32::try_from(tag).unwrap_or(0) }
    }
}

/// The log positions of recent publishes, keyed by their sender (`S`) and sequence number, for deduplication.
#[derive(Debug)]
pub(super) struct Numbered<S> {
    /// Each sender with the rows of its publishes, sorted by sender.
    sources: Vec<(S, Rows<5>)>,
    len: usize,
    /// The instant from which the rows' expiry times are counted, in milliseconds.
    began: Option<Instant>,
}

impl<S> Default for Numbered<S> {
    fn default() -> Numbered<S> {
        Numbered { sources: Vec::new(), len: 0, began: None }
    }
}

impl<S: Ord> Numbered<S> {
    /// Finds a publish. With `now`, one that has expired is not found, even if it has not been evicted yet.
    pub(super) fn get<Q: Ord + ?Sized>(&self, source: &Q, number: u64, now: Option<Instant>) -> Option<Remembered>
    where
        S: Borrow<Q>,
    {
        let row = self.sources[self.find(source).ok()?].1.get(number)?;
        now.is_none_or(|now| self.millis(now) < row[UNTIL]).then(|| Remembered::of(row))
    }

    /// Remembers a publish until `until`. A publish that is still remembered keeps its original expiry time.
    pub(super) fn record<Q: Ord + ToOwned<Owned = S> + ?Sized>(
        &mut self,
        source: &Q,
        Remembered { number, position, tag }: Remembered,
        (now, until): (Instant, Instant),
    ) where
        S: Borrow<Q>,
    {
        self.began.get_or_insert(now);
        let (now, until) = (self.millis(now), self.millis(until));
        let at = self.find(source).unwrap_or_else(|at| {
            self.sources.reserve_exact(1);
            self.sources.insert(at, (source.to_owned(), Rows::default()));
            at
        });
        let rows = &mut self.sources[at].1;
        let known = rows.get(number).map(|row| row[UNTIL]);
        let until = known.filter(|until| now < *until).unwrap_or(until);
        rows.insert([number, position.lineage, position.n, tag.into(), until]);
        self.len += usize::from(known.is_none());
        if self.len > MAX + MARGIN {
            self.evict_oldest();
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&S, Remembered)> {
        self.sources.iter().flat_map(|(source, rows)| rows.iter().map(move |row| (source, Remembered::of(row))))
    }

    pub(super) fn expire(&mut self, now: Instant) {
        let now = self.millis(now);
        self.retain_rows(|_, until| now < until);
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&S) -> bool) {
        self.retain_rows(|source, _| keeps(source));
    }

    /// The bytes of memory that this table uses. `heap` returns the heap bytes of one source key.
    pub(super) fn memory(&self, heap: impl Fn(&S) -> usize) -> usize {
        let rows: usize = self.sources.iter().map(|(source, rows)| heap(source) + rows.memory()).sum();
        rows + self.sources.capacity() * size_of::<(S, Rows<5>)>()
    }

    fn evict_oldest(&mut self) {
        let mut times = Vec::from_iter(self.sources.iter().flat_map(|(_, rows)| rows.iter()).map(|row| row[UNTIL]));
        let (older, &mut cutoff, _) = times.select_nth_unstable(self.len - MAX);
        let mut ties = 0..older.iter().filter(|until| **until == cutoff).count();
        self.retain_rows(|_, until| until > cutoff || (until == cutoff && ties.next().is_none()));
    }

    fn retain_rows(&mut self, mut keeps: impl FnMut(&S, u64) -> bool) {
        self.sources.retain_mut(|(source, rows)| {
            rows.retain(|row| keeps(source, row[UNTIL]));
            rows.len() > 0
        });
        self.sources.shrink_to_fit();
        self.len = self.sources.iter().map(|(_, rows)| rows.len()).sum();
    }

    fn find<Q: Ord + ?Sized>(&self, source: &Q) -> Result<usize, usize>
    where
        S: Borrow<Q>,
    {
        self.sources.binary_search_by(|(known, _)| known.borrow().cmp(source))
    }

    fn millis(&self, time: Instant) -> u64 {
        let elapsed = self.began.map(|began| time.saturating_duration_since(began)).unwrap_or_default();
        u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
    }
}

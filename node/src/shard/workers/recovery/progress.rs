//! How far a shard is in each worker's operations.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::formats::positions::Positions;

/// A worker that has ended stays known for this long beyond the journal's retention.
const KNOWN_FOR: Duration = Duration::from_secs(60);

/// For each recent worker, the position of the last operation that this shard has received.
#[derive(Default)]
pub(crate) struct Received {
    /// The position, and when the worker's link ended.
    workers: BTreeMap<u64, (u64, Option<Instant>)>,
}

impl Received {
    pub(crate) fn of(&self, source: u64) -> u64 {
        self.workers.get(&source).map_or(0, |(position, _)| *position)
    }

    pub(crate) fn all(&self) -> Positions {
        self.workers.iter().map(|(source, (position, _))| (*source, *position)).collect()
    }

    pub(crate) fn linked(&self) -> Vec<u64> {
        self.workers.iter().filter(|(_, (_, ended))| ended.is_none()).map(|(source, _)| *source).collect()
    }

    /// Records a linked worker's position.
    pub(crate) fn advance(&mut self, source: u64, position: u64) {
        let entry = self.workers.entry(source).or_default();
        *entry = (entry.0.max(position), None);
    }

    pub(crate) fn unlink(&mut self, source: u64, now: Instant) {
        if let Some((_, ended)) = self.workers.get_mut(&source) {
            *ended = Some(now);
        }
    }

    /// Forgets the workers of which no journal has anything.
    pub(crate) fn expire(&mut self, retention: Duration, now: Instant) {
        self.workers.retain(|_, (_, ended)| ended.is_none_or(|at| now < at + retention + KNOWN_FOR));
    }
}

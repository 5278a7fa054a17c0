//! The batches that this node has received lately, so that one that is sent again takes effect once.

use std::{
    collections::{HashMap, VecDeque},
    time::{Duration, Instant},
};

use super::{feed::Progress, wire::Summary};
use crate::worker::emitted::{BatchId, Place};

/// Equals the deduplication window of rooms.
const WINDOW: Duration = Duration::from_secs(120);
/// Longer than a batch waits for its predecessor.
const EXPECTED_FOR: Duration = Duration::from_secs(10);
const BATCHES_MAX: usize = 200_000;
/// An emitter has one batch in flight, so this covers as many emitters when their node is cut off.
const OWN_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Recent {
    batches: HashMap<BatchId, (Place, Progress)>,
    /// Oldest first.
    arrivals: VecDeque<(BatchId, Instant)>,
    /// The batches whose successors have arrived first, each with that time.
    expected: HashMap<BatchId, (Progress, Instant)>,
    /// The emitters that were sent on to another node, each with that time.
    redirected: HashMap<u64, Instant>,
    /// The last batches of this node's feed, oldest first.
    own: VecDeque<Summary>,
}

impl Recent {
    pub(super) fn place_of(&self, id: BatchId) -> Option<Place> {
        self.batches.get(&id).map(|(place, _)| *place)
    }

    /// The progress of a batch, if it is in another feed and could therefore be overtaken.
    pub(super) fn progress_outside(&self, id: BatchId, feed: u64) -> Option<Progress> {
        let (place, progress) = self.batches.get(&id)?;
        (place.feed != feed).then(|| progress.clone())
    }

    /// The progress of a batch that has not arrived.
    pub(super) fn expect(&mut self, id: BatchId, now: Instant) -> Progress {
        self.expected.entry(id).or_insert_with(|| (Progress::default(), now)).0.clone()
    }

    /// Records that an emitter is sent on to another node. Returns false if it has come back from that.
    pub(super) fn redirect(&mut self, emitter: u64, now: Instant) -> bool {
        let is_first = !self.redirected.contains_key(&emitter);
        self.redirected.entry(emitter).or_insert(now);
        is_first
    }

    /// Records a batch. Returns `None` if it is not new.
    pub(super) fn insert(&mut self, id: BatchId, place: Place, now: Instant) -> Option<Progress> {
        if self.batches.contains_key(&id) {
            return None;
        }
        let progress = self.expected.remove(&id).map(|(progress, _)| progress).unwrap_or_default();
        self.batches.insert(id, (place, progress.clone()));
        self.arrivals.push_back((id, now));
        self.expire_batches(now);
        Some(progress)
    }

    /// Records a new batch of this node's feed.
    pub(super) fn note_own(&mut self, id: BatchId, place: Place, operations: usize) {
        self.own.extend(u16::try_from(operations).map(|operations| Summary { id, place, operations }));
        if self.own.len() > OWN_MAX {
            self.own.pop_front();
        }
    }

    pub(super) fn own(&self) -> Vec<Summary> {
        self.own.iter().copied().collect()
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.expected.retain(|_, (_, since)| now < *since + EXPECTED_FOR);
        self.redirected.retain(|_, at| now < *at + WINDOW);
        self.expire_batches(now);
    }

    fn expire_batches(&mut self, now: Instant) {
        while let Some((id, _)) =
            self.arrivals.pop_front_if(|(_, at)| *at + WINDOW < now || self.batches.len() > BATCHES_MAX)
        {
            self.batches.remove(&id);
        }
        if self.batches.is_empty() {
            *self = Recent::default();
        }
    }
}

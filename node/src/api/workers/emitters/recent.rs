//! The batches that this node has received lately, so that one that is sent again takes effect once.

use std::{
    collections::{HashMap, VecDeque},
    time::{Duration, Instant},
};

use super::feed::Progress;
use crate::worker::emitted::{BatchId, Place};

/// Equals the deduplication window of rooms.
const WINDOW: Duration = Duration::from_secs(120);
const BATCHES_MAX: usize = 200_000;

#[derive(Default)]
pub(super) struct Recent {
    batches: HashMap<BatchId, (Place, Progress)>,
    /// Oldest first.
    arrivals: VecDeque<(BatchId, Instant)>,
}

impl Recent {
    pub(super) fn place_of(&self, id: BatchId) -> Option<Place> {
        self.batches.get(&id).map(|(place, _)| *place)
    }

    /// The emitter's previous batch, if it is in another feed and could therefore be overtaken.
    pub(super) fn predecessor(&self, id: BatchId, feed: u64) -> Option<Progress> {
        let (place, progress) = self.batches.get(&BatchId { number: id.number.checked_sub(1)?, ..id })?;
        (place.feed != feed).then(|| progress.clone())
    }

    /// Records a batch. Returns `None` if it is not new.
    pub(super) fn insert(&mut self, id: BatchId, place: Place, now: Instant) -> Option<Progress> {
        if self.batches.contains_key(&id) {
            return None;
        }
        let progress = Progress::default();
        self.batches.insert(id, (place, progress.clone()));
        self.arrivals.push_back((id, now));
        self.expire(now);
        Some(progress)
    }

    pub(super) fn expire(&mut self, now: Instant) {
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

//! The backfill requests of one shard: the slots that are queued to send one, and the requests in flight.
//!
//! Invariant: a slot has at most one request in flight.

use std::collections::{BTreeMap, BTreeSet};

use crate::slot::terms::BackfillStep;

/// A request in flight.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) slot: u16,
    /// The backfill step that the request is for.
    pub(super) step: BackfillStep,
}

/// The waiting slots and the running requests.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    waiting: BTreeSet<u16>,
    /// The requests in flight, by the id of their `Output::Fetch`.
    running: BTreeMap<u64, Running>,
}

impl Requests {
    /// Queues the slot for its next page, unless it has a request in flight.
    pub(super) fn enqueue(&mut self, slot: u16) {
        if self.running.values().all(|running| running.slot != slot) {
            self.waiting.insert(slot);
        }
    }

    /// The lowest-numbered queued slot, if fewer than `window` requests are in flight.
    pub(super) fn next(&mut self, window: usize) -> Option<u16> {
        if self.running.len() < window { self.waiting.pop_first() } else { None }
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn start(&mut self, id: u64, request: Running) {
        self.running.insert(id, request);
    }

    /// Takes the request that a reply is for; `None` if it was cancelled or is no backfill request.
    pub(super) fn finish(&mut self, id: u64) -> Option<Running> {
        self.running.remove(&id)
    }

    /// Cancels the slot's request in flight, so that its reply is ignored.
    pub(super) fn cancel(&mut self, slot: u16) {
        self.running.retain(|_, running| running.slot != slot);
    }
}

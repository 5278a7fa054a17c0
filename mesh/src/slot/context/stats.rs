//! Counters that the driver collects for metrics and for the progress of a drain.

use std::time::Duration;

/// The counters of one shard.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    /// Publishes of other nodes that were accepted here.
    pub(crate) accepted_from_peers: u64,
    /// The number of volatile messages dropped for lack of a link or an owner.
    pub(crate) undeliverable: u64,
    /// How long each slot that this node handed over could not commit.
    pub(crate) handover_pauses: Vec<Duration>,
    pub(crate) progress: Progress,
}

/// Counts backfill steps on this node and its peers, so that a draining node can see that its handover is advancing.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    steps: u64,
    /// Whether this node has made backfill progress since it last notified the draining nodes.
    unreported: bool,
}

impl Progress {
    /// Records that this node served, stored or transferred a part of a slot's history.
    pub(crate) fn advance(&mut self) {
        self.steps += 1;
        self.unreported = true;
    }

    pub(crate) fn steps(&self) -> u64 {
        self.steps
    }

    /// Records that a peer reported backfill progress.
    pub(crate) fn note_peer(&mut self) {
        self.steps += 1;
    }

    /// Whether this node has advanced since the last call.
    pub(super) fn take_unreported(&mut self) -> bool {
        std::mem::take(&mut self.unreported)
    }
}

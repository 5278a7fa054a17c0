//! What this node remembers of the edits that it has stored, to keep older revisions from returning.

use std::collections::BTreeMap;

use crate::wire::message::Frame;

/// For how long a subscriber may have missed an edit. One that is cut off for longer changes its epoch.
const RECENT_MS: u64 = 600_000;

/// The edits of one shard, by slot.
#[derive(Debug, Default)]
pub(crate) struct Edits {
    /// The time of the newest record.
    newest_ms: BTreeMap<u16, u64>,
    /// By offset, the revisions that were committed during the running backfill.
    revisions: BTreeMap<u16, BTreeMap<u64, u64>>,
}

impl Edits {
    pub(super) fn note_record(&mut self, record: &Frame) {
        let newest_ms = self.newest_ms.entry(record.slot).or_default();
        *newest_ms = record.time_ms.max(*newest_ms);
    }

    pub(crate) fn is_recent(&self, slot: u16, now_ms: u64) -> bool {
        self.newest_ms.get(&slot).is_some_and(|newest_ms| now_ms.saturating_sub(*newest_ms) < RECENT_MS)
    }

    pub(super) fn note_during_backfill(&mut self, message: &Frame) {
        self.revisions.entry(message.slot).or_default().insert(message.n, message.revision());
    }

    pub(super) fn end_backfill(&mut self, slot: u16) {
        self.revisions.remove(&slot);
    }

    /// Whether the store has a later revision of a backfilled frame.
    pub(super) fn supersede(&self, frame: &Frame) -> bool {
        self.revisions.get(&frame.slot).and_then(|slot| slot.get(&frame.n)).is_some_and(|it| *it > frame.revision())
    }
}

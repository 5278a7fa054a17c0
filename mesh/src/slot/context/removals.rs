//! The recent removals of messages from each slot's stored history: by a deletion, or by re-sorting after a merge.
//!
//! The removals themselves are durably stored as frames. This cache only covers the time in which a backfill page, or a
//! frame merged from another epoch, can still refer to removed messages.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::RangeInclusive,
};

use xxhash_rust::xxh3::xxh3_128;

use crate::{room::RoomKey, wire::message::Frame};

/// The most removals remembered per slot.
const REMOVALS_MAX: usize = 64;

#[derive(Debug)]
struct Removal {
    /// The hash of the room's key.
    room: u128,
    offsets: RangeInclusive<u64>,
    /// The time of the deletion, if the removal is one.
    deleted_ms: Option<u64>,
}

/// The newest removals of one shard, by slot.
#[derive(Debug, Default)]
pub(crate) struct Removals(BTreeMap<u16, VecDeque<Removal>>);

impl Removals {
    /// Records what a stored frame removes. Returns whether that evicted an older removal.
    pub(super) fn note(&mut self, frame: &Frame) -> bool {
        let Some(offsets) = frame.removes() else { return false };
        let removals = self.0.entry(frame.slot).or_default();
        let evicted = removals.len() == REMOVALS_MAX && removals.pop_front().is_some();
        let deleted_ms = frame.is_deletion().then_some(frame.time_ms);
        removals.push_back(Removal { room: xxh3_128(frame.room.as_bytes()), offsets, deleted_ms });
        evicted
    }

    pub(super) fn forget(&mut self, slot: u16) {
        self.0.remove(&slot);
    }

    /// Whether frames were removed from the slot.
    pub(crate) fn has_any(&self, slot: u16) -> bool {
        self.0.contains_key(&slot)
    }

    /// Whether offset `n` was removed from `room`.
    pub(crate) fn contains(&self, room: &RoomKey, n: u64) -> bool {
        self.of(room).any(|removal| removal.offsets.contains(&n))
    }

    /// When the history of `room` was last deleted.
    pub(crate) fn deleted_ms(&self, room: &RoomKey) -> Option<u64> {
        self.of(room).filter_map(|removal| removal.deleted_ms).max()
    }

    fn of(&self, room: &RoomKey) -> impl Iterator<Item = &Removal> {
        let hash = xxh3_128(room.as_bytes());
        self.0.get(&room.slot()).into_iter().flatten().filter(move |removal| removal.room == hash)
    }
}

//! The batches of one link that a shard has not applied yet, and the rooms that they address.
//!
//! A shard can receive an operation on a room without having a member of it, and can gain one before it applies the
//! operation. That member must then receive the link's later operations on the room too, or it would have a gap.
//!
//! Invariant: a lookup may find more shards than have such an operation, but never fewer.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

use tokio::sync::OwnedSemaphorePermit;

use crate::worker::{batch::Share, room_index::ShardSet};

/// The buckets of rooms share this many entries.
const ENTRIES: usize = 1_024;

/// The flushes of one link, numbered from 0.
pub(super) struct Unapplied {
    /// The number of the first flush in `shares`.
    first: u64,
    /// For each flush, the share that the shards hold until all of them have applied it.
    shares: VecDeque<Weak<OwnedSemaphorePermit>>,
    /// The shards that have operations on these rooms, and the last flush with such an operation.
    entries: Box<[(ShardSet, u64)]>,
}

impl Unapplied {
    pub(super) fn new() -> Unapplied {
        Unapplied { first: 0, shares: VecDeque::new(), entries: vec![(ShardSet::NONE, 0); ENTRIES].into() }
    }

    /// The number of the flush that is being collected.
    pub(super) fn next_flush(&self) -> u64 {
        self.first + self.shares.len() as u64
    }

    pub(super) fn note_flush(&mut self, share: &Share) {
        self.shares.push_back(Arc::downgrade(share));
    }

    /// The shares of the flushes from this number on. Each dangles once its flush has been applied.
    pub(super) fn shares_since(&self, flush: u64) -> Vec<Weak<OwnedSemaphorePermit>> {
        (self.first..)
            .zip(&self.shares)
            .filter(|(number, _)| *number >= flush)
            .map(|(_, share)| share.clone())
            .collect()
    }

    /// Forgets the oldest flushes as far as they have been applied.
    pub(super) fn forget_applied(&mut self) {
        while self.shares.pop_front_if(|share| share.strong_count() == 0).is_some() {
            self.first += 1;
        }
    }

    /// The shards that may have an unapplied operation on a room of this bucket.
    pub(super) fn shards_of(&self, bucket: u32) -> ShardSet {
        let (shards, flush) = self.entries[bucket as usize % ENTRIES];
        if flush >= self.first { shards } else { ShardSet::NONE }
    }

    /// Records that the next flush passes an operation on a room of this bucket to these shards.
    pub(super) fn insert(&mut self, bucket: u32, shards: ShardSet) {
        self.entries[bucket as usize % ENTRIES] = (self.shards_of(bucket) | shards, self.next_flush());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::links::budget::Budget;

    #[tokio::test]
    async fn a_room_keeps_its_shards_until_every_flush_up_to_its_last_has_been_applied() {
        let (mut unapplied, budget) = (Unapplied::new(), Budget::new(2));
        let (first, second) = (budget.take(1).await, budget.take(1).await);
        unapplied.insert(7, ShardSet::ALL);
        assert_eq!([7, 8].map(|bucket| unapplied.shards_of(bucket)), [ShardSet::ALL, ShardSet::NONE]);
        unapplied.note_flush(&first);
        unapplied.insert(8, ShardSet::ALL);
        unapplied.note_flush(&second);
        assert_eq!([0, 1, 2].map(|flush| unapplied.shares_since(flush).len()), [2, 1, 0]);
        drop(first);
        unapplied.forget_applied();
        assert_eq!([7, 8].map(|bucket| unapplied.shards_of(bucket)), [ShardSet::NONE, ShardSet::ALL]);
        drop(second);
        unapplied.forget_applied();
        assert_eq!(unapplied.shards_of(8), ShardSet::NONE);
    }
}

//! How far each shard is in a link's operations.
//!
//! A shard is not woken for an operation that has no recipient on it. Recovery still needs its position, so the shard
//! reads that here.
//!
//! Invariants:
//! - A shard's position never passes a command that is still on its way to that shard.
//! - The shards for an operation are chosen under the lock. So if a shard lists a room and then reads the link's
//!   position, it receives every later operation on that room.

use std::collections::VecDeque;

use parking_lot::{Mutex, MutexGuard};

/// The progress of one link.
#[derive(Debug, Default)]
pub(crate) struct Progress(Mutex<Routed>);

impl Progress {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Routed> {
        self.0.lock()
    }
}

/// What a link has routed.
#[derive(Debug, Default)]
pub(crate) struct Routed {
    position: u64,
    /// For each shard, the position before each batch that it has not finished receiving, oldest first.
    batches: Vec<VecDeque<u64>>,
}

impl Routed {
    /// The position of the last operation whose shards have been chosen.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    pub(crate) fn advance(&mut self, position: u64) {
        self.position = self.position.max(position);
    }

    /// Records that the next command starts a batch for a shard.
    pub(crate) fn begin_batch(&mut self, shard: usize) {
        if self.batches.len() <= shard {
            self.batches.resize_with(shard + 1, VecDeque::new);
        }
        self.batches[shard].push_back(self.position);
    }

    /// Records that a shard has received its oldest batch.
    pub(crate) fn end_batch(&mut self, shard: usize) {
        self.batches.get_mut(shard).and_then(VecDeque::pop_front);
    }

    /// The position up to which a shard has received every command that concerns it.
    pub(crate) fn received_by(&self, shard: usize) -> u64 {
        self.batches.get(shard).and_then(VecDeque::front).copied().unwrap_or(self.position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_advances_with_the_link_up_to_its_oldest_batch() {
        let mut routed = Routed::default();
        for position in [4, 7] {
            routed.advance(position);
            routed.begin_batch(1);
        }
        routed.advance(9);
        assert_eq!([0, 1, 2].map(|shard| routed.received_by(shard)), [9, 4, 9]);
        routed.end_batch(1);
        assert_eq!(routed.received_by(1), 7);
        routed.end_batch(1);
        assert_eq!(routed.received_by(1), 9);
    }
}

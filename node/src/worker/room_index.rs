//! Which shards may have members of a room, so that a link passes an operation only to those.
//!
//! Invariant: a shard that is left out has no member of the room, and has been passed no command that adds one. A shard
//! lists a room before the join's [`Wildcard`] is dropped, and a lookup reads the wildcards before the room.

use std::{
    ops::BitOr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use parking_lot::Mutex;

/// Room names share this many buckets.
const BUCKETS: u32 = 1 << 18;
/// The extra bucket that selects the shards for a broadcast to a whole namespace. It contains every shard that has ever
/// registered interest in any room, because the other shards have never had a socket.
pub(crate) const ANY_ROOM: u32 = BUCKETS;

/// FNV-1a over UTF-16 code units, which JavaScript can compute without encoding the name.
pub(crate) fn bucket(room: &str) -> u32 {
    room.encode_utf16().fold(0x811c_9dc5, |hash: u32, unit| (hash ^ u32::from(unit)).wrapping_mul(0x0100_0193))
        % BUCKETS
}

/// A set of shards. A node has at most 64.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ShardSet(u64);

impl ShardSet {
    pub(crate) const NONE: ShardSet = ShardSet(0);
    pub(crate) const ALL: ShardSet = ShardSet(u64::MAX);

    /// The members whose numbers are below `shards`, in ascending order.
    pub(crate) fn iter(self, shards: usize) -> impl Iterator<Item = usize> {
        let sets = std::iter::successors(Some(self.0), |rest| Some(rest & rest.checked_sub(1)?));
        sets.map(|rest| rest.trailing_zeros() as usize).take_while(move |shard| *shard < shards)
    }
}

impl BitOr for ShardSet {
    type Output = ShardSet;

    fn bitor(self, other: ShardSet) -> ShardSet {
        ShardSet(self.0 | other.0)
    }
}

/// The index of one node.
#[derive(Debug, Default)]
pub(crate) struct RoomIndex {
    /// For each bucket, a bit for each shard. Empty on a node that accepts no workers.
    buckets: Box<[AtomicU64]>,
    /// A bit for each shard that has a wildcard.
    wildcards: AtomicU64,
    /// The number of each shard's wildcards. The lock also orders the changes of `wildcards`.
    counts: Mutex<Vec<usize>>,
}

impl RoomIndex {
    pub(crate) fn new(shards: usize) -> RoomIndex {
        let buckets = (0..=ANY_ROOM).map(|_| AtomicU64::new(0)).collect();
        RoomIndex { buckets, wildcards: AtomicU64::new(0), counts: Mutex::new(vec![0; shards]) }
    }

    pub(crate) fn insert(&self, bucket: u32, shard: u8) {
        self.add(ANY_ROOM, shard.into());
        self.add(bucket, shard.into());
    }

    fn add(&self, bucket: u32, shard: usize) {
        self.buckets.get(bucket as usize).inspect(|shards| _ = shards.fetch_or(1 << shard, SeqCst));
    }

    pub(crate) fn remove(&self, bucket: u32, shard: u8) {
        self.buckets.get(bucket as usize).inspect(|shards| _ = shards.fetch_and(!(1 << shard), SeqCst));
    }

    /// The shards that may have a member of a room in any of these buckets. Without buckets, those with a wildcard.
    pub(crate) fn shards_of(&self, buckets: &[u32]) -> ShardSet {
        let wildcards = self.wildcards.load(SeqCst);
        let buckets = buckets.iter().filter_map(|bucket| self.buckets.get(*bucket as usize));
        ShardSet(buckets.fold(wildcards, |set, shards| set | shards.load(SeqCst)))
    }

    pub(crate) fn wildcard(self: &Arc<Self>, shard: usize) -> Wildcard {
        self.add(ANY_ROOM, shard);
        self.count(shard, |count| count + 1);
        Wildcard { index: self.clone(), shard }
    }

    fn count(&self, shard: usize, change: impl FnOnce(usize) -> usize) {
        if let Some(count) = self.counts.lock().get_mut(shard) {
            *count = change(*count);
            let others = self.wildcards.load(SeqCst) & !(1 << shard);
            self.wildcards.store(others | (u64::from(*count > 0) << shard), SeqCst);
        }
    }
}

/// Makes a shard count as a member of every room until this is dropped.
#[derive(Debug)]
pub(crate) struct Wildcard {
    index: Arc<RoomIndex>,
    shard: usize,
}

impl Drop for Wildcard {
    fn drop(&mut self) {
        self.index.count(self.shard, |count| count - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shards_of(index: &RoomIndex, rooms: &[&str]) -> Vec<usize> {
        index.shards_of(&Vec::from_iter(rooms.iter().copied().map(bucket))).iter(64).collect()
    }

    #[test]
    fn a_lookup_finds_the_shards_of_all_its_rooms() {
        let index = RoomIndex::new(64);
        for (room, shard) in [("a", 0), ("a", 63), ("b", 5), ("c", 7)] {
            index.insert(bucket(room), shard);
        }
        assert_eq!(shards_of(&index, &["a", "b"]), [0, 5, 63]);
        index.remove(bucket("a"), 0);
        assert_eq!(shards_of(&index, &["a", "unknown"]), [63]);
        assert_eq!(ShardSet::ALL.iter(3).collect::<Vec<_>>(), [0, 1, 2]);
    }

    #[test]
    fn a_shard_is_in_every_room_until_its_last_wildcard_is_dropped() {
        let index = Arc::new(RoomIndex::new(4));
        let (first, second, _other) = (index.wildcard(2), index.wildcard(2), index.wildcard(3));
        drop(first);
        assert_eq!(shards_of(&index, &["any"]), [2, 3]);
        drop(second);
        assert_eq!(shards_of(&index, &["any"]), [3]);
        index.insert(bucket("a"), 0);
        assert_eq!(index.shards_of(&[ANY_ROOM]).iter(4).collect::<Vec<_>>(), [0, 2, 3]);
    }
}

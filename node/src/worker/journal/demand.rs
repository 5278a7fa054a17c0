//! The rooms in which this node has recently had a session. A full journal evicts other rooms first.
//!
//! Invariant: this is only a preference, so rooms may share a bucket, and no shard takes a lock for it.

use std::sync::{
    OnceLock,
    atomic::{AtomicU32, Ordering::Relaxed},
};

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const BUCKETS: u32 = 1 << 18;

/// For each bucket, the Unix time in seconds until which a session may need one of its rooms.
#[derive(Debug, Default)]
pub(super) struct Demand(OnceLock<Box<[AtomicU32]>>);

impl Demand {
    pub(super) fn note(&self, namespace: &str, room: &str, until_us: u64) {
        let buckets = self.0.get_or_init(|| (0..BUCKETS).map(|_| AtomicU32::new(0)).collect());
        buckets[bucket(namespace, room)].store(seconds(until_us), Relaxed);
    }

    pub(super) fn has_any(&self, now_us: u64) -> bool {
        self.0.get().is_some_and(|buckets| buckets.iter().any(|until| until.load(Relaxed) > seconds(now_us)))
    }

    pub(super) fn has(&self, namespace: &str, room: &str, now_us: u64) -> bool {
        self.0.get().is_some_and(|buckets| buckets[bucket(namespace, room)].load(Relaxed) > seconds(now_us))
    }
}

fn bucket(namespace: &str, room: &str) -> usize {
    usize::try_from(xxh3_64_with_seed(room.as_bytes(), xxh3_64(namespace.as_bytes())) % u64::from(BUCKETS)).unwrap_or(0)
}

fn seconds(micros: u64) -> u32 {
    u32::try_from(micros / 1_000_000).unwrap_or(u32::MAX)
}

//! The unlisted event names that clients have chosen recently, in two Bloom filters that take turns.
//!
//! Invariant: a name is found until the second rotation after its insertion, however many others are inserted. A false
//! match only delays the listing of a name.

use std::{
    hash::BuildHasher,
    sync::{
        OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

/// 64 KiB per filter, which is allocated on first use.
const WORDS: usize = 8_192;

#[derive(Debug, Default)]
pub(super) struct ClientNames {
    filters: [OnceLock<Box<[AtomicU64]>>; 2],
    current: AtomicUsize,
    hasher: foldhash::quality::RandomState,
}

impl ClientNames {
    pub(super) fn insert(&self, name: &[u8]) {
        let (word, bits) = self.locate(name);
        let filter = &self.filters[self.current.load(Relaxed)];
        filter.get_or_init(|| (0..WORDS).map(|_| AtomicU64::new(0)).collect())[word].fetch_or(bits, Relaxed);
    }

    pub(super) fn contains(&self, name: &[u8]) -> bool {
        let (word, bits) = self.locate(name);
        self.filters.iter().filter_map(OnceLock::get).any(|filter| filter[word].load(Relaxed) & bits == bits)
    }

    /// Forgets the names that have not been inserted since the previous rotation.
    pub(super) fn rotate(&self) {
        let next = 1 - self.current.load(Relaxed);
        self.filters[next].get().into_iter().flatten().for_each(|word| word.store(0, Relaxed));
        self.current.store(next, Relaxed);
    }

    /// All bits of a name are in one word, so an insertion is one atomic operation.
    fn locate(&self, name: &[u8]) -> (usize, u64) {
        let [low, high, bits @ ..] = self.hasher.hash_one(name).to_le_bytes();
        (usize::from(u16::from_le_bytes([low, high])) % WORDS, bits.iter().fold(0, |all, bit| all | 1 << (bit % 64)))
    }
}

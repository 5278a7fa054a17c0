//! The worker that had each routing key when this node last looked.
//!
//! Invariant: a hint only decides which worker is queried first, so a lost or wrong one costs nothing but time.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use super::{link::LinkId, route::RouteKey};

/// A key has one slot, and replaces the key that was there.
const SLOTS: usize = 1 << 18;
/// A slot has the low bits of a link's id here, and the key's other bits above.
const LINK_BITS: u64 = (1 << 24) - 1;

/// A cache of 2 MiB, which is allocated at the first key.
#[derive(Debug, Default)]
pub(crate) struct Hints(OnceLock<Box<[AtomicU64]>>);

impl Hints {
    pub(crate) fn insert(&self, key: RouteKey, link: LinkId) {
        self.slot(key).store(entry(key, link), Relaxed);
    }

    /// Removes the key's hint if it names this link.
    pub(crate) fn remove(&self, key: RouteKey, link: LinkId) {
        let _ = self.slot(key).compare_exchange(entry(key, link), 0, Relaxed, Relaxed);
    }

    pub(crate) fn names(&self, key: RouteKey, link: LinkId) -> bool {
        self.slot(key).load(Relaxed) == entry(key, link)
    }

    fn slot(&self, key: RouteKey) -> &AtomicU64 {
        let slots = self.0.get_or_init(|| std::iter::repeat_with(AtomicU64::default).take(SLOTS).collect());
        &slots[usize::try_from(key.bits() % SLOTS as u64).unwrap_or(0)]
    }
}

fn entry(key: RouteKey, link: LinkId) -> u64 {
    (key.bits() & !LINK_BITS) | (link.0 & LINK_BITS)
}

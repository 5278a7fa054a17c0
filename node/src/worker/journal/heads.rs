//! The last position that each linked worker has sent. The links advance these without a lock.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use arc_swap::ArcSwap;

use crate::formats::maps::OwnMap;

/// By source.
#[derive(Debug, Default)]
pub(super) struct Heads(ArcSwap<OwnMap<u64, Arc<AtomicU64>>>);

impl Heads {
    /// Replaces or removes a source's position. Calls must not overlap.
    pub(super) fn set(&self, source: u64, position: Option<u64>) {
        let mut heads = OwnMap::clone(&self.0.load());
        heads.remove(&source);
        heads.extend(position.map(|position| (source, Arc::new(position.into()))));
        self.0.store(Arc::new(heads));
    }

    pub(super) fn advance(&self, source: u64, position: u64) {
        if let Some(head) = self.0.load().get(&source) {
            head.fetch_max(position, Ordering::Release);
        }
    }

    pub(super) fn for_each(&self, mut visit: impl FnMut(u64, u64)) {
        self.0.load().iter().for_each(|(source, head)| visit(*source, head.load(Ordering::Acquire)));
    }
}

//! Bounds the bytes of hook calls or webhook events that are in progress.
//!
//! Large items have a budget of their own, so that one upload of `socketio.max_payload` bytes does not get ordinary
//! calls refused.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Items above this size use the budget for large items. With the default `socketio.max_payload` there are none.
const LARGE_BYTES: usize = 2 * 1024 * 1024;
const ORDINARY_BYTES_MAX: usize = 16 * 1024 * 1024;
const LARGE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Counts the bytes in use, in separate budgets for ordinary and large items. Each budget may be exceeded by one item,
/// so that an item of any size can be admitted.
#[derive(Debug, Default)]
pub(super) struct Budget {
    ordinary: AtomicUsize,
    large: AtomicUsize,
}

impl Budget {
    /// Reserves the bytes of one item, unless its budget is used up.
    pub(super) fn reserve(&self, bytes: usize) -> bool {
        let (used, limit) = self.of(bytes);
        let fits = used.fetch_add(bytes, Ordering::Relaxed) < limit;
        if !fits {
            used.fetch_sub(bytes, Ordering::Relaxed);
        }
        fits
    }

    pub(super) fn release(&self, bytes: usize) {
        self.of(bytes).0.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// The bytes of all items.
    pub(super) fn used(&self) -> usize {
        self.ordinary.load(Ordering::Relaxed) + self.large.load(Ordering::Relaxed)
    }

    fn of(&self, bytes: usize) -> (&AtomicUsize, usize) {
        if bytes > LARGE_BYTES { (&self.large, LARGE_BYTES_MAX) } else { (&self.ordinary, ORDINARY_BYTES_MAX) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_items_are_bounded_and_leave_room_for_ordinary_ones() {
        let budget = Budget::default();
        assert_eq!((0..9).filter(|_| budget.reserve(100_000_000)).count(), 3);
        assert_eq!((0..99).filter(|_| budget.reserve(1 << 20)).count(), 16);
        budget.release(100_000_000);
        assert!(budget.reserve(100_000_000) && !budget.reserve(1));
    }
}

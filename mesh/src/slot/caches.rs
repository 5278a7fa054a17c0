//! Bounds the memory of the rooms' caches together. The frames that leave a cache remain in the store.

use super::{Slots, log::RoomLog};

impl Slots {
    /// Drops the older half of every room's cache until all take at most `bytes_max`. Returns their size before and
    /// afterwards. It visits every room.
    pub fn trim_caches(&mut self, bytes_max: usize) -> (usize, usize) {
        let before = self.change_caches(|_| {});
        let mut after = before;
        while after > bytes_max {
            after = self.change_caches(RoomLog::halve);
        }
        (before, after)
    }

    /// Returns the size of the caches after the change.
    fn change_caches(&mut self, change: impl Fn(&mut RoomLog)) -> usize {
        let mut bytes = 0;
        let mut visit = |cache: &mut RoomLog| {
            change(cache);
            bytes += cache.memory();
        };
        self.slots.for_each_cache(&mut visit);
        self.terms.copies_mut().flat_map(|copy| copy.rooms.values_mut()).for_each(|room| visit(&mut room.log));
        bytes
    }
}

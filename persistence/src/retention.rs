//! What only the caller knows about rooms: how much of each can be read, and up to when it was deleted.

use std::time::Duration;

use bytes::Bytes;

/// The retention of each room. A thread of the store calls it, so it must not block or call the store.
pub trait Retention: Send + Sync {
    /// The parts of a room that can be read. A full store first removes the records that are in none of them.
    fn readable(&self, room: &[u8]) -> Vec<Window>;

    /// Slots and rooms, each with a time in Unix milliseconds. Every sweep deletes the room's earlier records, as
    /// [`crate::Store::forget`] does.
    fn deleted_before(&self) -> Vec<(u16, Bytes, u64)> {
        Vec::new()
    }

    /// The longest time for which a record can be read now. Every sweep keeps records at least that long, even if the
    /// store was opened with a shorter retention.
    fn longest_ttl(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether every sweep removes the room's unreadable records, once [`crate::Store::sweep_rooms`] has been called.
    fn is_swept(&self, _room: &[u8]) -> bool {
        false
    }

    /// Whether a room is among the first to lose records when memory is short. A full in-memory store shortens the
    /// largest such rooms before it evicts the oldest records of all rooms.
    fn is_expendable(&self, _room: &[u8]) -> bool {
        false
    }
}

/// The newest records of a room, up to a count and an age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    size: usize,
    ttl: Duration,
}

impl Window {
    /// At most `size` records that are at most `ttl` old.
    pub fn new(size: usize, ttl: Duration) -> Window {
        Window { size, ttl }
    }

    /// Whether a room of `count` records, none of them from before `oldest_ms`, lies wholly in the window.
    pub(crate) fn covers(&self, count: usize, oldest_ms: u64, now_ms: u64) -> bool {
        count <= self.size && !self.has_expired(oldest_ms, now_ms)
    }

    /// How many of a room's first records lie outside the window. `times` holds their times in the order of offsets.
    ///
    /// A record exceeds the size only if it does so by offset and by time, because a merge appends old messages.
    pub(crate) fn excluded(&self, times: &[u64], now_ms: u64) -> usize {
        let excess = times.len().saturating_sub(self.size);
        let newest_excess_ms = excess.checked_sub(1).map_or(0, |at| *times.to_vec().select_nth_unstable(at).1);
        let is_outside = |(at, time_ms): &(usize, u64)| {
            *at < excess && *time_ms <= newest_excess_ms || self.has_expired(*time_ms, now_ms)
        };
        times.iter().copied().enumerate().take_while(is_outside).count()
    }

    fn has_expired(&self, time_ms: u64, now_ms: u64) -> bool {
        Duration::from_millis(now_ms.saturating_sub(time_ms)) > self.ttl
    }
}

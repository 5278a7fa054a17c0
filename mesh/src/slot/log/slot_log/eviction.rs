//! Removes what has expired from a slot's log, on its owner and on the nodes that hold a copy.
//!
//! The *watermark* is an upper bound on the last offset of every room that is no longer in memory.
//!
//! Invariant: only the owner raises the watermark. The next frame of an evicted room names the watermark as its
//! predecessor, so any members of that room would see a gap, and only the owner knows which rooms have members. A copy
//! therefore keeps the last offsets of expired rooms until the owner sends it the watermark, together with the rooms
//! that remain below it. The one exception is a copy whose node would otherwise run out of memory.

use std::time::Instant;

use super::{SlotLog, SlotRoom};
use crate::{
    room::RoomKey,
    slot::log::{limits::Limits, resume::Resume},
};

/// Frames stay in memory for at most five minutes. Older ones are read from the store.
const LOG_AGE_MS: u64 = 300_000;
/// A report lists at most this many remaining rooms for each evicted one, which bounds its cost.
const REMAINING_PER_EVICTED: usize = 4;
/// The bytes of a room's in-memory state besides its key and its cached frames: its fields, and its hash table entry.
const ROOM_BYTES: usize = size_of::<SlotRoom>() + 112;

impl SlotLog {
    /// On the owner: evicts frames, rooms, leases and deduplication entries that have expired.
    pub(crate) fn sweep(&mut self, limits: &Limits, now: Instant, now_ms: u64) {
        self.retain_lease_holders(|_, until| now < until);
        self.evict(true, limits, now, now_ms);
    }

    /// As [`SlotLog::sweep`], for a copy. It keeps the last offset of each room that can have members.
    pub(crate) fn sweep_copy(&mut self, limits: &Limits, now: Instant, now_ms: u64) {
        self.evict(false, limits, now, now_ms);
    }

    /// On the owner: returns the report for [`SlotLog::follow_evictions`], once enough rooms have been evicted.
    pub(crate) fn take_evictions(&mut self) -> Option<Resume> {
        let is_below =
            |room: &SlotRoom| room.last < self.watermark || (room.last == self.watermark && room.newest_ms > 0);
        let remaining = self.rooms.iter().filter(|(_, room)| is_below(room));
        if self.unreported_evictions == 0
            || remaining.clone().count() > REMAINING_PER_EVICTED * self.unreported_evictions
        {
            return None;
        }
        let rooms = remaining.map(|(key, room)| (key.clone(), room.last)).collect();
        self.unreported_evictions = 0;
        Some(Resume { lineage: self.term.lineage, n: self.committed, rooms, watermark: self.watermark })
    }

    /// On a copy: takes the owner's watermark and its rooms below that. Each report makes up for any that was missed.
    pub(crate) fn follow_evictions(&mut self, Resume { n, rooms, watermark, .. }: &Resume) {
        if self.committed != *n || *watermark < self.watermark {
            return;
        }
        self.watermark = *watermark;
        self.rooms.retain(|key, room| room.last > *watermark || rooms.contains_key(key));
        for (key, &last) in rooms {
            self.rooms.entry(key.detached()).or_insert_with(|| Box::new(SlotRoom::after(last)));
        }
    }

    /// For each room that [`SlotLog::evict_upto`] can evict: the time of its newest frame, and the bytes of its
    /// in-memory state.
    pub(crate) fn evictable(&self, limits: &Limits) -> impl Iterator<Item = (u64, usize)> {
        let rooms = self.rooms.iter().filter(|(key, room)| is_evictable(key, room, limits));
        rooms.map(|(key, room)| (room.newest_ms, ROOM_BYTES + key.as_bytes().len()))
    }

    /// Evicts the in-memory state of the evictable rooms whose newest frame is from `time_ms` or earlier.
    pub(crate) fn evict_upto(&mut self, time_ms: u64, limits: &Limits) {
        let evicted = self.rooms.extract_if(|key, room| room.newest_ms <= time_ms && is_evictable(key, room, limits));
        for (_, room) in evicted {
            self.evicted_upto = self.evicted_upto.max(room.last);
            self.unreported_evictions += 1;
        }
        self.watermark = self.watermark.max(self.evicted_upto);
        self.rooms.shrink_to(2 * self.rooms.len());
    }

    /// Sets the watermark, an upper bound on the last offset of every room that is not in memory, to the value from the
    /// node whose slot is being copied. It stays higher if this node has itself evicted a room with a later offset.
    pub(crate) fn import_watermark(&mut self, watermark: u64) {
        self.watermark = watermark.max(self.evicted_upto);
    }

    fn evict(&mut self, is_owner: bool, limits: &Limits, now: Instant, now_ms: u64) {
        self.ids.expire(now);
        self.origins.expire(now);
        self.namespaces = 0;
        self.rooms.retain(|key, room| {
            self.namespaces += usize::from(key.room().is_empty() && room.is_occupied());
            let oldest_ms = limits.retention_of(key).oldest_ms(now_ms);
            room.log.expire(oldest_ms.max(now_ms.saturating_sub(LOG_AGE_MS)));
            let is_retained = room.newest_ms >= oldest_ms || room.last_assigned != room.last;
            if room.is_occupied() || is_retained {
                return true;
            }
            if !is_owner {
                return !limits.is_store_only(key);
            }
            self.watermark = self.watermark.max(room.last);
            self.unreported_evictions += usize::from(room.newest_ms > 0 && !limits.is_store_only(key));
            false
        });
        // A burst must not leave its capacity behind in each of thousands of slots.
        self.rooms.shrink_to(2 * self.rooms.len());
        self.tail.shrink_to_fit();
    }
}

/// Whether memory pressure may evict a room's in-memory state. A room without any frame is exempt: it exists only for
/// its members, and the first sweep after they have left removes it.
fn is_evictable(key: &RoomKey, room: &SlotRoom, limits: &Limits) -> bool {
    room.newest_ms > 0 && !room.is_occupied() && room.last_assigned == room.last && limits.is_evictable(key)
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use bytes::Bytes;

    use super::*;
    use crate::{
        clock,
        slot::{Retention, RetentionLimits, pending::publishes::tests::frame},
        wire::{message::Frame, term::TermId},
    };

    const TTL_MS: u64 = 600_000;

    #[derive(Debug)]
    struct Rules;

    impl Retention for Rules {
        fn keep(&self, _room: &RoomKey) -> RetentionLimits {
            RetentionLimits { size: 16, ttl: Duration::from_millis(TTL_MS), since_ms: 0 }
        }

        fn is_store_only(&self, room: &RoomKey) -> bool {
            room.room() == "record"
        }
    }

    #[test]
    fn a_copy_keeps_only_the_offsets_of_expired_rooms_that_can_have_members() {
        let limits = Limits { retention: Some(Arc::new(Rules)), ..Limits::default() };
        let [chat, record, quiet] = ["chat", "record", "quiet"].map(|name| RoomKey::new("/", name));
        let mut copy = SlotLog::new(TermId::default(), 0, TermId::default());
        for (n, room) in [(1, &chat), (2, &record)] {
            copy.append_replicated(Frame { room: room.clone(), n, ..frame(10) }, Bytes::new(), TermId::default());
            assert!(copy.commit_next(n, &limits, 0).is_some());
        }
        let cached = |copy: &SlotLog| [&chat, &record].map(|room| copy.rooms.get(room).map(|room| room.log.last()));
        copy.sweep_copy(&limits, clock::now(), LOG_AGE_MS);
        assert_eq!(cached(&copy), [Some(Some(1)), Some(None)]);
        copy.sweep_copy(&limits, clock::now(), TTL_MS);
        assert_eq!(cached(&copy), [Some(None), Some(None)]);
        assert_eq!(copy.room_state(&record).last, 2);
        copy.sweep_copy(&limits, clock::now(), TTL_MS + 1);
        assert_eq!(cached(&copy), [Some(None), None]);
        assert_eq!([&chat, &quiet].map(|room| copy.room_state(room).last), [1, 0]);
        assert_eq!(copy.tail.capacity(), 0);
    }
}

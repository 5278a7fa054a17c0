//! How much history a room retains.

use std::{fmt::Debug, time::Duration};

use crate::room::RoomKey;

/// The retention of a room's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionLimits {
    /// The number of newest frames to retain; 0 for none.
    pub size: u32,
    /// The maximum age of a frame.
    pub ttl: Duration,
    /// Frames published before this time were deleted, in Unix milliseconds; 0 if the history was never deleted.
    pub since_ms: u64,
}

impl RetentionLimits {
    /// The earliest publish time that is still retained, in Unix milliseconds.
    pub(crate) fn oldest_ms(self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(u64::try_from(self.ttl.as_millis()).unwrap_or(u64::MAX)).max(self.since_ms)
    }
}

/// Provides per-room retention. It is called for every publish, so it must be cheap and never block. It must never
/// return a longer retention for a room than it did before.
pub trait Retention: Debug + Send + Sync {
    /// The history that `room` retains.
    fn keep(&self, room: &RoomKey) -> RetentionLimits;

    /// The part of the retained history that clients can request. The rest serves only session recovery.
    fn show(&self, room: &RoomKey) -> RetentionLimits {
        self.keep(room)
    }

    /// Whether the owner acknowledges a publish to `room` only once its store has made the frame durable.
    fn syncs(&self, _room: &RoomKey) -> bool {
        false
    }

    /// Whether the store is on disk, and so survives the process. If so, a slot's owner without a replica acknowledges
    /// a publish that is to be stored only after the store has written it.
    fn is_on_disk(&self) -> bool {
        false
    }

    /// Whether `room` has no members, and its readers ignore gaps. Its frames are then read from the store only, and no
    /// copy of the slot keeps anything of the room once they have expired.
    fn is_store_only(&self, _room: &RoomKey) -> bool {
        false
    }

    /// Whether [`Slots::trim_rooms`](crate::slot::Slots::trim_rooms) may evict the in-memory state of `room` while the
    /// room has stored frames. The frames stay readable, but a read from an old position may then report a false gap.
    fn is_evictable(&self, _room: &RoomKey) -> bool {
        false
    }
}

//! Size limits and timeouts of a shard's slots.
//!
//! Invariant: code that needs a room's retention gets it from [`Limits::retention_of`] or [`Limits::readable_by`],
//! which apply the per-room settings.

use std::{sync::Arc, time::Duration};

use super::{
    history::Want,
    retention::{Retention, RetentionLimits},
};
use crate::{room::RoomKey, slot::api::WriteStage};

/// The time that a payload gets to reach the owner and the replica: a second per MiB.
fn transfer_time(payload_bytes: usize) -> Duration {
    Duration::from_secs(payload_bytes as u64 >> 20)
}

/// How much longer a large frame waits for its reply before it is resent. An earlier copy would compete with the first
/// for the link, and a later one could not arrive before the publish times out.
pub(crate) fn resend_delay(payload_bytes: usize) -> Duration {
    transfer_time(payload_bytes) / 2
}

/// Size limits and timeouts of a shard's slots.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The default number of frames in a room's history.
    pub history_size: u32,
    /// The default maximum age of a frame in a room's history.
    pub history_ttl: Duration,
    /// Per-room overrides of `history_size` and `history_ttl`, if there are any.
    pub retention: Option<Arc<dyn Retention>>,
    /// Frames of a room kept in memory.
    pub log_items: usize,
    /// Payload bytes of a room kept in memory.
    pub log_bytes: usize,
    /// How long a publish or a join waits for an unreachable owner.
    pub patience: Duration,
    /// The timeout of a `Want::Settled` join. It is longer than a failover, and slightly shorter than the timeout of
    /// the command that caused the join.
    pub settled: Duration,
    /// How long a subscription outlives the room's last local member.
    pub linger: Duration,
    /// How long a node that has just started waits for its peers before it treats unknown ones as dead. Zero for a node
    /// without peers.
    pub cold: Duration,
    /// The grace period for which the members of an unreachable node stay in presence lists.
    pub ghost: Duration,
    /// Whether an epoch that started without two of three votes refuses publishes while another epoch may be running
    /// elsewhere. History stays readable.
    pub needs_quorum: bool,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            history_size: 1_000,
            history_ttl: Duration::from_secs(600),
            retention: None,
            log_items: 50,
            log_bytes: 64 * 1024,
            patience: Duration::from_secs(5),
            settled: Duration::from_millis(1_500),
            linger: Duration::from_secs(15),
            cold: Duration::from_secs(5),
            ghost: Duration::from_secs(10),
            needs_quorum: false,
        }
    }
}

impl Limits {
    /// The history that a room retains.
    pub(crate) fn retention_of(&self, room: &RoomKey) -> RetentionLimits {
        if room.holds_edits() {
            // A record must outlast its message, whichever room that is in.
            return RetentionLimits { size: u32::MAX, ttl: Duration::MAX, since_ms: 0 };
        }
        self.retention.as_ref().map_or_else(|| self.default_retention(), |retention| retention.keep(room))
    }

    /// Whether the acknowledgement of a publish to `room` waits for the disk.
    pub(crate) fn syncs(&self, room: &RoomKey) -> bool {
        self.retention.as_ref().is_some_and(|retention| retention.syncs(room) && retention.keep(room).size > 0)
    }

    /// Whether the store must have written or synced a publish to `room` before it is acknowledged; `None` if neither.
    /// `is_alone` means that the slot has no replica.
    pub(crate) fn awaited_stage(&self, room: &RoomKey, is_alone: bool) -> Option<WriteStage> {
        if self.syncs(room) {
            return Some(WriteStage::Durable);
        }
        let is_only_copy = is_alone && self.retention.as_ref().is_some_and(|retention| retention.is_on_disk());
        (is_only_copy && self.retention_of(room).size > 0).then_some(WriteStage::Written)
    }

    /// See [`Retention::is_store_only`].
    pub(crate) fn is_store_only(&self, room: &RoomKey) -> bool {
        self.retention.as_ref().is_some_and(|retention| retention.is_store_only(room))
    }

    /// Whether memory pressure may evict the in-memory state of `room`. See [`Retention::is_evictable`].
    pub(crate) fn is_evictable(&self, room: &RoomKey) -> bool {
        self.retention.as_ref().is_some_and(|retention| retention.is_evictable(room))
    }

    /// How long a publish waits for its acknowledgement.
    pub(crate) fn publish_timeout(&self, payload_bytes: usize) -> Duration {
        self.patience + transfer_time(payload_bytes)
    }

    /// How long a join waits for an owner.
    pub(crate) fn join_timeout(&self, want: Want) -> Duration {
        if want == Want::Settled { self.settled } else { self.patience }
    }

    /// The part of a room's history that the request `want` may read.
    pub(crate) fn readable_by(&self, want: Want, room: &RoomKey) -> RetentionLimits {
        match &self.retention {
            None => self.default_retention(),
            Some(retention) if matches!(want, Want::Missed { .. }) => retention.keep(room),
            Some(retention) => retention.show(room),
        }
    }

    fn default_retention(&self) -> RetentionLimits {
        RetentionLimits { size: self.history_size, ttl: self.history_ttl, since_ms: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_publish_gets_one_more_second_per_mebibyte() {
        let seconds = [200, 900_000, 100 << 20].map(|bytes| Limits::default().publish_timeout(bytes).as_secs());
        assert_eq!(seconds, [5, 5, 105]);
    }
}

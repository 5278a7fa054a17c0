//! Sizes and times of a shard's slots, and what single rooms keep and show instead.
//!
//! Invariants: values only; whoever judges a room's past asks [`Limits::kept`] or [`Limits::open_to`] for it first.

use std::{fmt::Debug, sync::Arc, time::Duration};

use super::history::Want;
use crate::room::RoomKey;

/// How much of a room's past there is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keep {
    /// The newest so many frames; 0 = none.
    pub size: u32,
    /// Those of this age at most.
    pub ttl: Duration,
    /// Those that were stamped at this time or later, Unix milliseconds: what was there before was deleted. 0 = nothing was.
    pub since_ms: u64,
}

impl Keep {
    /// When the oldest frame that counts was stamped, Unix milliseconds.
    pub(crate) fn oldest_ms(self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(u64::try_from(self.ttl.as_millis()).unwrap_or(u64::MAX)).max(self.since_ms)
    }
}

/// Says what rooms keep, where they do not keep the same. Called for every publish: it must be cheap and never wait, and
/// never say more than before.
pub trait Retention: Debug + Send + Sync {
    /// What `room` keeps.
    fn keep(&self, room: &RoomKey) -> Keep;

    /// What `room` shows of that, where it keeps more than it shows.
    fn show(&self, room: &RoomKey) -> Keep {
        self.keep(room)
    }
}

/// Sizes and times of a shard's slots. Every one is a setting or a constant of `mesh.md` 6.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Newest frames that a room keeps and shows.
    pub history_size: u32,
    /// Age beyond which it does not.
    pub history_ttl: Duration,
    /// Rooms that keep something else than the two say; `None` = there are none.
    pub retention: Option<Arc<dyn Retention>>,
    /// Frames of a room kept in memory.
    pub log_items: usize,
    /// Payload bytes of a room kept in memory.
    pub log_bytes: usize,
    /// How long a publish or a join waits for an owner that cannot be reached.
    pub patience: Duration,
    /// The same for a join that is `Want::Settled`: whoever gave the order waits little longer. A takeover takes less.
    pub settled: Duration,
    /// How long interest outlives the last member.
    pub linger: Duration,
    /// How long a node that just started waits for others before it takes those it does not know for dead
    /// (`semantics.md` 3, cold start); zero for one that has nobody to wait for.
    pub cold: Duration,
    /// How long members of a node that cannot be reached stay present.
    pub ghost: Duration,
    /// A lineage that was begun without two of three votes takes no publishes while another one may go on elsewhere; it is
    /// read all the same.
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
    /// What a room keeps.
    pub(crate) fn kept(&self, room: &RoomKey) -> Keep {
        self.retention.as_ref().map_or_else(|| self.usual(), |retention| retention.keep(room))
    }

    /// How long a publish waits for its acknowledgement. A large one gets a second more per MiB, to reach the owner and the replica.
    pub(crate) fn publish_timeout(&self, payload_bytes: usize) -> Duration {
        self.patience + Duration::from_secs(payload_bytes as u64 >> 20)
    }

    /// How long a join waits for an owner.
    pub(crate) fn patience_of(&self, want: Want) -> Duration {
        if want == Want::Settled { self.settled } else { self.patience }
    }

    /// What of it an answer to `want` may be taken from.
    pub(crate) fn open_to(&self, want: Want, room: &RoomKey) -> Keep {
        match (&self.retention, want) {
            (None, _) => self.usual(),
            (Some(retention), Want::Missed { .. }) => retention.keep(room),
            (
                Some(retention),
                Want::Nothing | Want::Settled | Want::Last(_) | Want::Since { .. } | Want::Page { .. },
            ) => retention.show(room),
        }
    }

    fn usual(&self) -> Keep {
        Keep { size: self.history_size, ttl: self.history_ttl, since_ms: 0 }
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

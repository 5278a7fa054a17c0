//! Deprecated names of public items, kept so that existing programs compile.

use std::time::Instant;

use super::{OccupancyChange, Position, RequestId, RetentionLimits, Slots};
use crate::{NodeId, wire::request::TermReport};

/// The old name of [`Position`].
#[deprecated(note = "renamed to `Position`")]
pub type Stamp = Position;

/// The old name of [`RequestId`].
#[deprecated(note = "renamed to `RequestId`")]
pub type Ask = RequestId;

/// The old name of [`RetentionLimits`].
#[deprecated(note = "renamed to `RetentionLimits`")]
pub type Keep = RetentionLimits;

// The enum is re-exported, because `use OldName::Variant` does not work through a type alias.
#[deprecated(note = "renamed to `OccupancyChange`")]
#[doc(hidden)]
pub use super::OccupancyChange as News;

impl Slots {
    /// The old name of [`Self::term_report`].
    #[deprecated(note = "renamed to `term_report`")]
    pub fn seats(&self, number: u16) -> TermReport {
        self.term_report(number)
    }

    /// The old name of [`Self::take_occupancy_changes`].
    #[deprecated(note = "renamed to `take_occupancy_changes`")]
    pub fn take_news(&mut self) -> Vec<OccupancyChange> {
        self.take_occupancy_changes()
    }

    /// The old name of [`Self::track_occupancy`].
    #[deprecated(note = "renamed to `track_occupancy`")]
    pub fn keep_news(&mut self) {
        self.track_occupancy();
    }

    /// The old name of [`Self::update_lanes`].
    #[deprecated(note = "renamed to `update_lanes`")]
    pub fn look_at_lanes(&mut self, queued: impl Fn(NodeId, u8) -> usize, now: Instant, now_ms: u64) {
        self.update_lanes(queued, now, now_ms);
    }

    /// The old name of [`Self::update_traffic`].
    #[deprecated(note = "renamed to `update_traffic`")]
    pub fn look_at_traffic(&mut self, received: impl Fn(NodeId) -> u64, now: Instant) {
        self.update_traffic(received, now);
    }
}

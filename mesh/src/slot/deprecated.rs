//! Deprecated names of public types, kept so that existing programs compile.

use super::{Position, RequestId, RetentionLimits};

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

//! Deprecated names of public types, kept so that existing programs compile.

use super::{RebalanceRequest, RevokeRequest, RightsRequest};

/// The old name of [`RebalanceRequest`].
#[deprecated(note = "renamed to `RebalanceRequest`")]
pub type RebalanceOrder = RebalanceRequest;

/// The old name of [`RevokeRequest`].
#[deprecated(note = "renamed to `RevokeRequest`")]
pub type RevokeOrder = RevokeRequest;

/// The old name of [`RightsRequest`].
#[deprecated(note = "renamed to `RightsRequest`")]
pub type RightsQuestion = RightsRequest;

// Enums are re-exported, because `use OldName::Variant` does not work through a type alias.
#[deprecated(note = "renamed to `Condition`")]
#[doc(hidden)]
pub use super::Condition as Fact;

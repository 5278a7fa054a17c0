//! Deprecated names of public types, kept so that existing programs compile.

use super::{Incarnation, ReplicaSet};

/// The old name of [`Incarnation`].
#[deprecated(note = "renamed to `Incarnation`")]
pub type Life = Incarnation;

/// The old name of [`ReplicaSet`].
#[deprecated(note = "renamed to `ReplicaSet`")]
pub type Triple = ReplicaSet;

// The enum is re-exported, because `use OldName::Variant` does not work through a type alias.
#[deprecated(note = "renamed to `TermMessage`")]
#[doc(hidden)]
pub use super::TermMessage as Say;

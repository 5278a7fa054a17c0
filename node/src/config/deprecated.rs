//! Deprecated names of public types, kept so that existing programs compile.

use super::{EnumSet, HostInfo};

/// The old name of [`HostInfo`].
#[deprecated(note = "renamed to `HostInfo`")]
pub type Facts = HostInfo;

/// The old name of [`EnumSet`].
#[deprecated(note = "renamed to `EnumSet`")]
pub type Words<L> = EnumSet<L>;

// Enums are re-exported, because `use OldName::Variant` does not work through a type alias.
#[deprecated(note = "renamed to `Access`")]
#[doc(hidden)]
pub use super::Access as Who;

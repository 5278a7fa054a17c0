//! The old name of [`term`](super::term), with the old names of its types, kept so that existing programs compile.

pub use super::term::{Incarnation, KNOWN, Known, ReplicaSet, Term, TermId, TermMessage};

/// The old name of [`Incarnation`].
#[deprecated(note = "renamed to `Incarnation`")]
pub type Life = Incarnation;

/// The old name of [`ReplicaSet`].
#[deprecated(note = "renamed to `ReplicaSet`")]
pub type Triple = ReplicaSet;

// The enum is re-exported, because `use OldName::Variant` does not work through a type alias.
#[deprecated(note = "renamed to `TermMessage`")]
#[doc(hidden)]
pub use super::term::TermMessage as Say;

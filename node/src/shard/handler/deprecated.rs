//! Deprecated names of public types, kept so that existing programs compile.

use super::{BulkResult, Deferred, Emitter, OnConnect, Pending};

/// The old name of [`Emitter`].
#[deprecated(note = "renamed to `Emitter`")]
pub type Speech = Emitter;

/// The old name of [`Pending`].
#[deprecated(note = "renamed to `Pending`")]
pub type Asked<'a, T> = Pending<'a, T>;

/// The old name of [`Deferred`].
#[deprecated(note = "renamed to `Deferred`")]
pub type Later<T> = Deferred<T>;

/// The old name of [`BulkResult`].
#[deprecated(note = "renamed to `BulkResult`")]
pub type Reached = BulkResult;

/// The old name of [`OnConnect`].
#[deprecated(note = "renamed to `OnConnect`")]
pub type Greeting = OnConnect;

// Enums are re-exported, because `use OldName::Variant` does not work through a type alias.
#[deprecated(note = "renamed to `DisconnectReason`")]
#[doc(hidden)]
pub use super::DisconnectReason as Departure;
#[deprecated(note = "renamed to `EmitError`")]
#[doc(hidden)]
pub use super::EmitError as SayError;
#[deprecated(note = "renamed to `RoomEvent`")]
#[doc(hidden)]
pub use super::RoomEvent as Heard;

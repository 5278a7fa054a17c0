//! The only place in this crate that reads a clock.
//!
//! Time is monotonic. It only limits the duration of a search and is never part of a model state.

use std::time::Instant;

/// The current time, for measuring the duration of a search.
#[expect(clippy::disallowed_methods, reason = "this is the crate's clock module")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

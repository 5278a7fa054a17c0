//! The only place in this crate that reads a clock.
//!
//! It uses tokio's clock, so a test with paused time sees the same time everywhere. State machines receive `now` from
//! their caller.

use std::time::Instant;

/// The current time.
pub(crate) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

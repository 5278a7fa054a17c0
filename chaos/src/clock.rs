//! The only place that reads time.
//!
//! Invariant: nanoseconds of `CLOCK_MONOTONIC`, which all processes of one machine share.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::{error::Elapsed, sleep, timeout};

/// One second in the unit of [`now_ns`].
pub(crate) const SECOND_NS: u64 = 1_000_000_000;

/// Nanoseconds since the machine's monotonic origin.
pub(crate) fn now_ns() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    u64::try_from(time.tv_sec).unwrap_or(0) * SECOND_NS + u64::try_from(time.tv_nsec).unwrap_or(0)
}

/// Checks `done` at every `interval` until it is true, for at most `limit`.
pub(crate) async fn wait_until(limit: Duration, interval: Duration, done: impl Fn() -> bool) -> Result<(), Elapsed> {
    let poll = async {
        while !done() {
            sleep(interval).await;
        }
    };
    timeout(limit, poll).await
}

//! The node's monotonic and wall clocks. They are read only here; lower layers take `now` as an argument.

use std::time::{Duration, Instant, SystemTime};

#[expect(clippy::disallowed_methods, reason = "the node's one place that reads the monotonic clock")]
pub(crate) fn now() -> Instant {
    #[cfg(test)]
    if let Some(now) = super::simulated::now() {
        return now;
    }
    Instant::now()
}

/// Wall time in Unix milliseconds, for timestamps that people and other nodes read.
pub(crate) fn wall_ms() -> u64 {
    wall_us() / 1_000
}

/// Wall time in Unix microseconds.
#[expect(clippy::disallowed_methods, reason = "the node's one place that reads wall time")]
pub(crate) fn wall_us() -> u64 {
    #[cfg(test)]
    if let Some(time) = super::simulated::wall_us() {
        return time;
    }
    micros(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

/// A duration in the unit of [`wall_us`].
pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

//! The only reader of clocks in this crate; everything else takes time as an argument.
//!
//! Invariant: wall time may jump in either direction and only ever decides retention; deadlines use monotonic time.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// Monotonic time, for deadlines and durations.
#[expect(clippy::disallowed_methods, reason = "the crate's one clock")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Unix milliseconds; 0 if the clock is before 1970.
#[expect(clippy::disallowed_methods, reason = "the crate's one clock")]
fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// The wall clock of a store: the system's, shifted so that it showed the caller's time when the store was opened.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WallClock {
    opened_ms: u64,
    system_ms: u64,
}

impl WallClock {
    pub(crate) fn starting_at(now_ms: u64) -> WallClock {
        WallClock { opened_ms: now_ms, system_ms: wall_ms() }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.opened_ms.saturating_add(wall_ms()).saturating_sub(self.system_ms)
    }
}

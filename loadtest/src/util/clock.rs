//! All clock access of the load generator.
//!
//! Times are nanoseconds of `CLOCK_MONOTONIC`, which all processes of one machine share, so timestamps of different
//! workers are comparable. A remote worker adds an offset that the coordinator measures.

use std::sync::atomic::{AtomicI64, Ordering};

use rustix::time::{ClockId, Timespec, clock_gettime};

/// Offset from this machine's clock to the coordinator's; 0 on the coordinator's machine.
static OFFSET_NS: AtomicI64 = AtomicI64::new(0);

/// Sets the offset that aligns [`now_ns`] with the coordinator's clock.
pub(crate) fn adjust(offset_ns: i64) {
    OFFSET_NS.store(offset_ns, Ordering::Relaxed);
}

/// The current time on the coordinator's monotonic clock, in nanoseconds.
pub(crate) fn now_ns() -> u64 {
    nanoseconds(clock_gettime(ClockId::Monotonic)).saturating_add_signed(OFFSET_NS.load(Ordering::Relaxed))
}

/// Nanoseconds of processor time this process has used, all threads together.
pub(crate) fn cpu_ns() -> u64 {
    nanoseconds(clock_gettime(ClockId::ProcessCPUTime))
}

/// The current Unix time, in seconds.
pub(crate) fn unix_seconds() -> u64 {
    nanoseconds(clock_gettime(ClockId::Realtime)) / 1_000_000_000
}

/// Converts a deadline to a system call timeout. Returns `None` (no timeout) for `u64::MAX`.
pub(crate) fn until(deadline_ns: u64, now_ns: u64) -> Option<Timespec> {
    if deadline_ns == u64::MAX {
        return None;
    }
    let wait = deadline_ns.saturating_sub(now_ns);
    let seconds = i64::try_from(wait / 1_000_000_000).unwrap_or(i64::MAX);
    let rest = i64::try_from(wait % 1_000_000_000).unwrap_or(0);
    Some(Timespec { tv_sec: seconds, tv_nsec: rest })
}

/// Converts seconds to nanoseconds. A float holds them exactly up to 2^53 (104 days), far beyond any schedule.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "saturation is intended")]
pub(crate) fn seconds_to_ns(seconds: f64) -> u64 {
    (seconds * 1e9) as u64
}

/// Converts a clock reading, which is never negative, to nanoseconds.
fn nanoseconds(time: Timespec) -> u64 {
    u64::try_from(time.tv_sec).unwrap_or(0) * 1_000_000_000 + u64::try_from(time.tv_nsec).unwrap_or(0)
}

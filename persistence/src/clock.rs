//! The only module of this crate that reads clocks. All others take time as an argument.
//!
//! Invariant: wall time may jump in either direction and is used only for retention. Deadlines use monotonic time.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A wall clock that gains more than this on monotonic time between two readings has jumped.
const JUMP_MS: u64 = 10_000;
/// A forward jump that lasts this long is taken to be a correction.
const JUMP_ACCEPTED_AFTER: Duration = Duration::from_secs(600);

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

/// The store's wall clock: the system clock, offset so that it starts at the time that the caller passed to `open`.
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

/// The time by which a running store expires records. Expiry cannot be undone, so this follows a forward jump of the
/// wall clock only after [`JUMP_ACCEPTED_AFTER`], and advances with monotonic time until then.
#[derive(Debug)]
pub(crate) struct ExpiryClock {
    /// The last wall time that was accepted.
    accepted_ms: u64,
    accepted_at: Instant,
}

impl ExpiryClock {
    pub(crate) fn new(wall_ms: u64, now: Instant) -> ExpiryClock {
        ExpiryClock { accepted_ms: wall_ms, accepted_at: now }
    }

    /// Takes a reading of both clocks and returns the time to expire by.
    pub(crate) fn advance(&mut self, wall_ms: u64, now: Instant) -> u64 {
        let elapsed = now.saturating_duration_since(self.accepted_at);
        let expected_ms = self.accepted_ms.saturating_add(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX));
        if wall_ms.saturating_sub(expected_ms) > JUMP_MS && elapsed < JUMP_ACCEPTED_AFTER {
            return expected_ms;
        }
        *self = ExpiryClock::new(wall_ms, now);
        wall_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_follows_a_forward_jump_only_if_it_lasts() {
        let (start, day) = (now(), 86_400_000);
        let mut clock = ExpiryClock::new(0, start);
        let mut at = |seconds, wall_ms| clock.advance(wall_ms, start + Duration::from_secs(seconds));
        assert_eq!([at(10, day), at(20, 20_500)], [10_000, 20_500]);
        assert_eq!([at(30, day), at(619, day), at(620, day)], [30_500, 619_500, day]);
        assert_eq!(at(630, 5), 5, "a backward jump expires nothing, so it is followed at once");
    }
}

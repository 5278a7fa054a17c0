//! Limits how long the late operations of one instance delay those of the others. It reads no clock.
//!
//! An instance that uses up its time budget is *exempt*: no link waits for its operations for `EXEMPT_FOR`.
//!
//! Invariant: a period is charged once, however many links wait during it.

use std::time::{Duration, Instant};

const BUDGET: Duration = Duration::from_millis(250);
/// While no link waits for the instance's operations, its time budget refills by the elapsed time divided by this.
const REFILL_DIVISOR: u32 = 10;
const EXEMPT_FOR: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Allowance {
    spent: Duration,
    charged_at: Option<Instant>,
    exempt_until: Option<Instant>,
}

impl Allowance {
    /// Charges the instance for delaying a link from `since` until `now`. Returns whether its time budget is used up.
    pub(super) fn charge(&mut self, since: Instant, now: Instant) -> bool {
        let charged_at = self.charged_at.replace(now).unwrap_or(since);
        let refill = since.saturating_duration_since(charged_at) / REFILL_DIVISOR;
        let waited = now.saturating_duration_since(since.max(charged_at));
        self.spent = self.spent.saturating_sub(refill) + waited;
        self.spent >= BUDGET
    }

    /// Stops all links from waiting for this instance's operations for `EXEMPT_FOR`. Returns false, and changes
    /// nothing, if such a period is already running.
    pub(super) fn exempt(&mut self, now: Instant) -> bool {
        let is_new = !self.is_exempt(now);
        if is_new {
            self.exempt_until = Some(now + EXEMPT_FOR);
        }
        is_new
    }

    pub(super) fn is_exempt(&self, now: Instant) -> bool {
        self.exempt_until.is_some_and(|until| now < until)
    }
}

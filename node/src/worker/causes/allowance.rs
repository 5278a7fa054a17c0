//! Limits how long one slow instance can delay the operations of the others. It reads no clock.
//!
//! To keep causal order, a worker's link to this node pauses until the operations that precede its next one have
//! arrived. That wait is charged to the time budget of the instance whose operations are missing. An instance that uses
//! up its budget is *exempt*: no link waits for its operations for `EXEMPT_FOR`.
//!
//! Invariant: a period is charged once, however many links wait during it.

use std::time::{Duration, Instant};

const BUDGET: Duration = Duration::from_millis(250);
/// Each instance has a time budget for how long this node waits for its missing operations. Between such waits, the
/// budget refills by the elapsed time divided by this.
const REFILL_DIVISOR: u32 = 10;
const EXEMPT_FOR: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Allowance {
    spent: Duration,
    charged_at: Option<Instant>,
    exempt_until: Option<Instant>,
}

impl Allowance {
    /// Records that this node has waited from `since` until `now` for a missing operation of one instance. Returns
    /// whether that instance has used up its time budget for such waits.
    pub(super) fn charge(&mut self, since: Instant, now: Instant) -> bool {
        let charged_at = self.charged_at.replace(now).unwrap_or(since);
        let refill = since.saturating_duration_since(charged_at) / REFILL_DIVISOR;
        let waited = now.saturating_duration_since(since.max(charged_at));
        self.spent = self.spent.saturating_sub(refill) + waited;
        self.spent >= BUDGET
    }

    /// Makes this node stop waiting for one instance's missing operations for `EXEMPT_FOR`, at the cost of causal
    /// order. Returns false, and changes nothing, if such a period is already running.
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

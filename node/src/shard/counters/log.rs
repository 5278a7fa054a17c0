//! Logs what the node refuses and drops, with the setting that causes it.
//!
//! The lines are derived from the metrics, so every counted refusal is logged and hot paths do no logging. Each reason
//! gets at most one line per interval, with the count since its last line.

use std::time::{Duration, Instant};

use crate::{
    metrics::{DropReason, Label, Metrics, RejectReason},
    runtime::{
        clock,
        time::{IDLE_TICK, next_tick},
    },
};

/// The shortest time between two lines for one reason.
const LOG_EVERY: Duration = Duration::from_secs(10);
/// Refusals that are part of normal operation, and so are not warnings.
const ROUTINE: [RejectReason; 8] = [
    RejectReason::BadRequest,
    RejectReason::ConnectTimeout,
    RejectReason::Draining,
    RejectReason::Forbidden,
    RejectReason::NotMember,
    RejectReason::Program,
    RejectReason::Unauthorized,
    RejectReason::Unhandled,
];

/// The total and time of the last line logged for one counter.
#[derive(Clone, Copy, Default)]
struct Logged {
    total: u64,
    at: Option<Instant>,
}

impl Logged {
    /// The count to log now, if the counter has grown and a line is allowed.
    fn due(&mut self, total: u64, now: Instant) -> Option<u64> {
        if total <= self.total || self.at.is_some_and(|at| now < at + LOG_EVERY) {
            return None;
        }
        self.at = Some(now);
        Some(total - std::mem::replace(&mut self.total, total))
    }
}

/// Logs new refusals and drops until the future is dropped.
pub(crate) async fn log_refusals(metrics: &Metrics) {
    let mut rejected = [Logged::default(); RejectReason::ALL.len()];
    let mut dropped = [Logged::default(); DropReason::ALL.len()];
    loop {
        next_tick(IDLE_TICK).await;
        let now = clock::now();
        for (why, logged) in RejectReason::ALL.iter().zip(&mut rejected) {
            let Some(count) = logged.due(metrics.rejected.of(*why).get(), now) else { continue };
            if ROUTINE.contains(why) {
                tracing::info!(reason = why.as_str(), count, "refused: {}", why.description());
            } else {
                tracing::warn!(reason = why.as_str(), count, "refused: {}", why.description());
            }
        }
        for (why, logged) in DropReason::ALL.iter().zip(&mut dropped) {
            if let Some(count) = logged.due(metrics.dropped.of(*why).get(), now) {
                tracing::warn!(reason = why.as_str(), count, "dropped: {}", why.description());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_refusal_is_logged_at_once_and_later_ones_are_summed() {
        let (mut logged, now) = (Logged::default(), clock::now());
        assert_eq!(logged.due(0, now), None);
        assert_eq!(logged.due(1, now), Some(1));
        assert_eq!(logged.due(500, now + LOG_EVERY / 2), None);
        assert_eq!(logged.due(700, now + LOG_EVERY), Some(699));
        assert_eq!(logged.due(700, now + 5 * LOG_EVERY), None);
    }
}

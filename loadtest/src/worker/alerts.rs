//! Problems that a worker reports as soon as it sees them, so that the user need not wait for the report.

use std::collections::BTreeSet;

use super::messages::Alert;
use crate::client::{Dialect, advice};

/// A server that leaves the first join or publish without effect for this long causes a warning.
pub(super) const SILENCE_WARNING_NS: u64 = 1_500_000_000;
/// After this long, the server is assumed not to handle the event, and the run ends.
pub(super) const SILENCE_MAX_NS: u64 = 5_000_000_000;
/// Maximum number of different warnings from one worker.
const WARNINGS_MAX: usize = 16;

/// Queues each alert once.
#[derive(Debug, Default)]
pub(super) struct Alerts {
    seen: BTreeSet<Alert>,
    queue: Vec<Alert>,
    first_publish: FirstPublish,
}

/// What became of the run's first messages.
#[derive(Clone, Copy, Debug, Default)]
enum FirstPublish {
    #[default]
    Unsent,
    /// No message has had an effect since this time.
    Waiting(u64),
    Answered,
}

impl Alerts {
    /// Queues an alert, unless it was queued before.
    pub(super) fn raise(&mut self, alert: Alert) {
        let is_surplus = matches!(alert, Alert::Warning(_)) && self.seen.len() >= WARNINGS_MAX;
        if !is_surplus && self.seen.insert(alert.clone()) {
            self.queue.push(alert);
        }
    }

    /// Warns of a failure for which there is advice.
    pub(super) fn handle_failure(&mut self, failure: &str) {
        if let Some(text) = advice::explain(failure) {
            self.raise(Alert::Warning(text));
        }
    }

    /// Whether [`Alerts::watch_first_publish`] still needs to be called.
    pub(super) fn watches_first_publish(&self) -> bool {
        !matches!(self.first_publish, FirstPublish::Answered)
    }

    /// Records whether the messages published so far lack every reply, and raises alerts if that lasts. `refused` is
    /// whether the server has refused one or closed a connection, which has its own warning.
    pub(super) fn watch_first_publish(&mut self, unanswered: bool, refused: bool, dialect: &Dialect, now_ns: u64) {
        let since_ns = match self.first_publish {
            FirstPublish::Waiting(since_ns) if unanswered => since_ns,
            FirstPublish::Unsent if unanswered => now_ns,
            FirstPublish::Unsent | FirstPublish::Waiting(_) | FirstPublish::Answered => {
                self.first_publish = FirstPublish::Answered;
                return;
            }
        };
        self.first_publish = FirstPublish::Waiting(since_ns);
        if now_ns - since_ns > SILENCE_WARNING_NS && !refused {
            self.raise(Alert::Warning(dialect.undelivered_error()));
        }
        if now_ns - since_ns > SILENCE_MAX_NS {
            self.raise(Alert::NothingArrives);
        }
    }

    /// Restarts the wait for a first reply, because a new measurement begins.
    pub(super) fn begin_measurement(&mut self) {
        if self.watches_first_publish() {
            self.first_publish = FirstPublish::Unsent;
        }
    }

    /// Takes the queued alerts.
    pub(super) fn take(&mut self) -> Vec<Alert> {
        std::mem::take(&mut self.queue)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn alerts_after(observations: &[(u64, bool)]) -> Vec<Alert> {
        let mut alerts = Alerts::default();
        for (second, unanswered) in observations {
            alerts.watch_first_publish(*unanswered, false, &Dialect::Room, second * SECOND);
        }
        alerts.take()
    }

    #[test]
    fn silence_causes_one_warning_and_then_ends_the_run() {
        let warning = Alert::Warning(Dialect::Room.undelivered_error());
        assert_eq!(alerts_after(&[(10, true), (11, true)]), []);
        assert_eq!(alerts_after(&[(10, true), (12, true), (13, true), (16, true)]), [warning, Alert::NothingArrives]);
    }

    #[test]
    fn silence_after_a_first_reply_is_left_to_the_report() {
        assert_eq!(alerts_after(&[(10, true), (11, false), (12, true), (30, true)]), []);
    }
}

//! The `TIMINGS` frame: what a worker has measured since its last one.

use serde::Deserialize;

use crate::metrics::{Durations, Metrics};

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Timings {
    /// Event names that have a handler of their own.
    names: Vec<String>,
    /// Running times by event name. Catch-all handlers have an empty name.
    handlers: Vec<(String, Durations)>,
    blocked_ms: u32,
}

impl Timings {
    /// Adds the times to the metrics, and returns the blocked time in milliseconds.
    pub(crate) fn add_to(&self, metrics: &Metrics) -> u64 {
        self.names.iter().for_each(|name| drop(metrics.events.declare(name)));
        self.handlers.iter().for_each(|(name, times)| metrics.events.declare(name).handler().merge(times));
        metrics.blocked_ms.inc_by(self.blocked_ms.into());
        self.blocked_ms.into()
    }
}

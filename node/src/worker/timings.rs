//! The `TIMINGS` frame: what a worker has measured since its last one.

use std::time::Duration;

use serde::Deserialize;

use super::{calls::CallCounts, exception::Exception, route::activity::KeyCounts};
use crate::metrics::{Durations, Metrics};

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Timings {
    /// Event names that have a handler of their own.
    names: Vec<String>,
    /// Running times by event name. Catch-all handlers have an empty name.
    handlers: Vec<(String, Durations)>,
    blocked_ms: u32,
    /// For how long the event loop was busy during the last `elapsed_ms`.
    busy_ms: Option<u32>,
    elapsed_ms: u32,
    /// How many events had no handler, by the names that clients have chosen.
    unhandled: Vec<(String, u32)>,
    /// How many queries have resolved without a silent node or worker.
    incomplete_queries: u32,
    exception: Option<Box<Exception>>,
    /// Whether this frame is the worker's reply to a `PROBE`, with which the node measures the queueing delay.
    probed: bool,
    keys: Option<KeyCounts>,
}

/// How long a worker's event loop was busy during the period of one report, and the length of that period.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BusyTime {
    pub(crate) busy_ms: u32,
    pub(crate) elapsed_ms: u32,
}

impl BusyTime {
    pub(crate) fn percent(self) -> u8 {
        let percent = (u64::from(self.busy_ms) * 100).checked_div(self.elapsed_ms.into()).unwrap_or(0);
        u8::try_from(percent.min(100)).unwrap_or(100)
    }
}

impl Timings {
    pub(crate) fn is_probe_reply(&self) -> bool {
        self.probed
    }

    pub(crate) fn keys(&self) -> Option<KeyCounts> {
        self.keys
    }

    pub(crate) fn busy_time(&self) -> Option<BusyTime> {
        self.busy_ms.map(|busy_ms| BusyTime { busy_ms, elapsed_ms: self.elapsed_ms })
    }

    /// For each event name, the total running time of its handlers in this report.
    pub(crate) fn running_times(&self) -> impl Iterator<Item = (&str, Duration)> {
        self.handlers.iter().map(|(name, times)| (name.as_str(), Duration::from_micros(times.micros)))
    }

    pub(crate) fn unhandled(&self) -> impl Iterator<Item = &str> {
        self.unhandled.iter().map(|(name, _)| name.as_str())
    }

    /// The calls in this report, by event name. A name can occur more than once.
    pub(crate) fn calls(&self) -> impl Iterator<Item = (&str, CallCounts)> {
        let none = CallCounts::default();
        let handled =
            self.handlers.iter().map(move |(name, times)| (&**name, CallCounts { handled: times.count(), ..none }));
        let unhandled = self
            .unhandled
            .iter()
            .map(move |(name, count)| (&**name, CallCounts { unhandled: (*count).into(), ..none }));
        let exception = self.exception.as_ref().filter(|exception| !exception.is_copy());
        handled.chain(unhandled).chain(exception.map(|it| (it.event(), CallCounts { exceptions: 1, ..none })))
    }

    pub(crate) fn into_exception(self) -> Option<Box<Exception>> {
        self.exception
    }

    /// Adds the times to the metrics, and returns the blocked time in milliseconds.
    pub(crate) fn add_to(&self, metrics: &Metrics) -> u64 {
        self.names.iter().for_each(|name| metrics.events.declare(name).note_handler());
        for (name, times) in &self.handlers {
            let row = metrics.events.declare(name);
            row.note_handler();
            row.handler().merge(times);
        }
        self.unhandled.iter().for_each(|(name, count)| metrics.events.find(name).add_unhandled((*count).into()));
        if let Some(exception) = self.exception.as_ref().filter(|exception| !exception.is_copy()) {
            metrics.events.find(exception.event()).add_exception();
        }
        metrics.worker_queries_incomplete.inc_by(self.incomplete_queries.into());
        metrics.blocked_ms.inc_by(self.blocked_ms.into());
        self.blocked_ms.into()
    }
}

//! The connections, events and closes of one interval, and the intervals of a chart.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{SAMPLE_SECONDS, Sample};
use crate::metrics::{CauseClass, CloseReason, Label};

const STEPS_MAX: u64 = 180;
/// How long after an interval's end a chart includes it, so that all nodes have had time to take their sample.
const SAMPLING_MS: u64 = 500;

/// The time axis of a chart: `count` intervals of `seconds` each. The last ends at the Unix second `end`.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Steps {
    end: u64,
    seconds: u64,
    count: u64,
}

impl Steps {
    /// The chart intervals for the last `period` seconds. They end at the latest interval boundary for which the nodes
    /// have taken their samples.
    pub(crate) fn last(period: u64, now_ms: u64) -> Steps {
        let seconds = period.div_ceil(STEPS_MAX).max(1).next_multiple_of(SAMPLE_SECONDS);
        let now = now_ms.saturating_sub(SAMPLING_MS) / 1_000;
        Steps { end: now - now % seconds, seconds, count: period.div_ceil(seconds) }
    }

    pub(crate) fn seconds(self) -> u64 {
        self.seconds
    }

    /// The start and the end of each interval in Unix seconds, newest first.
    pub(crate) fn intervals(self) -> impl Iterator<Item = (u64, u64)> {
        (0..self.count.min(STEPS_MAX)).map_while(move |back| {
            let end = self.end.checked_sub(back.checked_mul(self.seconds)?)?;
            end.checked_mul(1_000).map(|_| (end.saturating_sub(self.seconds), end))
        })
    }
}

/// The traffic in one interval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Traffic {
    /// The end of the interval, in Unix milliseconds.
    pub(crate) time: u64,
    /// Open connections at the end of the interval.
    pub(crate) connections: u64,
    /// Open connections that use HTTP long-polling, at the end of the interval.
    pub(crate) polling: u64,
    /// Clients whose handshake waits for a worker or for `workers.connect_rate`.
    #[serde(default)]
    pub(crate) waiting: u64,
    /// Events from clients.
    pub(crate) received: u64,
    /// Events to clients, once per recipient.
    pub(crate) sent: u64,
    /// Closed connections, by the `reason` of `starling_connections_closed_total`.
    pub(crate) closed: BTreeMap<String, u64>,
    /// Closed connections, by the `cause` of `starling_disconnects_total`.
    #[serde(default)]
    pub(crate) causes: BTreeMap<String, u64>,
}

impl Traffic {
    /// The traffic between two samples, in an interval that ends at the Unix second `time`.
    pub(crate) fn between(start: &Sample, end: &Sample, time: u64) -> Traffic {
        Traffic {
            time: time * 1_000,
            connections: end.connections,
            polling: end.polling,
            waiting: end.waiting,
            received: end.received - start.received,
            sent: end.sent - start.sent,
            closed: increases::<CloseReason>(&start.closed, &end.closed),
            causes: increases::<CauseClass>(&start.causes, &end.causes),
        }
    }

    /// Adds another node's traffic in the same interval.
    pub(crate) fn add(&mut self, other: Traffic) {
        self.add_gauges(&other);
        self.add_counters(other);
    }

    pub(super) fn add_gauges(&mut self, other: &Traffic) {
        self.connections = self.connections.saturating_add(other.connections);
        self.polling = self.polling.saturating_add(other.polling);
        self.waiting = self.waiting.saturating_add(other.waiting);
    }

    pub(super) fn add_counters(&mut self, other: Traffic) {
        self.received = self.received.saturating_add(other.received);
        self.sent = self.sent.saturating_add(other.sent);
        for (sums, counts) in [(&mut self.closed, other.closed), (&mut self.causes, other.causes)] {
            for (label, count) in counts {
                let sum = sums.entry(label).or_default();
                *sum = sum.saturating_add(count);
            }
        }
    }
}

/// How much each counter has risen from `start` to `end`, keyed by label value. Unchanged counters are omitted.
fn increases<L: Label>(start: &[u64], end: &[u64]) -> BTreeMap<String, u64> {
    let all = L::ALL.iter().map(|label| (label.as_str(), end[label.index()] - start[label.index()]));
    all.filter(|(_, count)| *count > 0).map(|(label, count)| (label.to_owned(), count)).collect()
}

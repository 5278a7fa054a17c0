//! The per-second record of a run, from which the live view, the HTML plots and the CSV file are made.
//!
//! Rates use each worker's own time between two ticks, so they do not depend on when the coordinator received a tick.
//! Percentiles come from merged histograms.

use schemars::JsonSchema;
use serde::Serialize;

use crate::monitor::sampler::NodeSecond;
use crate::util::stats::Latency;
use crate::worker::messages::Tick;

/// The time series and events of a run.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub(crate) struct Timeline {
    /// Names of the monitored servers, in the order of [`Second::nodes`].
    pub(crate) nodes: Vec<String>,
    pub(crate) seconds: Vec<Second>,
    pub(crate) marks: Vec<Mark>,
}

/// The measurements of one second.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub(crate) struct Second {
    /// Seconds since the run began.
    pub(crate) at_s: f64,
    /// The planned number of members.
    pub(crate) planned: u32,
    /// Members that are joined.
    pub(crate) members: u32,
    /// Messages published per second.
    pub(crate) published: f64,
    /// Messages that reached a member, per second.
    pub(crate) delivered: f64,
    /// Intended send time to arrival; null if nothing arrived, and in a closed loop.
    pub(crate) p50_ms: Option<f64>,
    pub(crate) p90_ms: Option<f64>,
    pub(crate) p99_ms: Option<f64>,
    pub(crate) max_ms: Option<f64>,
    /// Unexpected disconnects since the run began.
    pub(crate) disconnects: u64,
    /// Duplicate deliveries so far in the current measurement.
    pub(crate) duplicated: u64,
    /// Out-of-order deliveries so far in the current measurement.
    pub(crate) reordered: u64,
    pub(crate) nodes: Vec<NodeSecond>,
}

/// An event on the timeline.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub(crate) struct Mark {
    /// Seconds since the run began.
    pub(crate) at_s: f64,
    pub(crate) kind: MarkKind,
    pub(crate) text: String,
}

/// The source of a timeline event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum MarkKind {
    /// A ramp, measurement or storm began.
    Plan,
    /// A server stopped responding, began to drain or responded again.
    Server,
    /// A line was appended to the `--marks` file.
    User,
}

/// Builds a [`Timeline`] from the workers' periodic progress reports.
#[derive(Debug)]
pub(crate) struct Recorder {
    started_ns: u64,
    workers: Vec<Option<LatestTick>>,
    recent: Latency,
    timeline: Timeline,
}

/// A worker's latest progress report, and its message rates since the previous report.
#[derive(Debug)]
struct LatestTick {
    tick: Tick,
    published: f64,
    delivered: f64,
}

impl Recorder {
    /// Starts recording at `now_ns`. `nodes` are the names of the monitored servers.
    pub(crate) fn new(workers: usize, nodes: Vec<String>, now_ns: u64) -> Recorder {
        Recorder {
            started_ns: now_ns,
            workers: (0..workers).map(|_| None).collect(),
            recent: Latency::default(),
            timeline: Timeline { nodes, ..Timeline::default() },
        }
    }

    /// Records a worker's progress report.
    pub(crate) fn handle_tick(&mut self, worker: usize, tick: Tick) {
        self.recent.merge(&tick.deliver);
        let Some(latest) = self.workers.get_mut(worker) else { return };
        let before = latest.as_ref().map(|latest| &latest.tick);
        let seconds = before.map_or(1.0, |before| tick.at_ns.saturating_sub(before.at_ns).max(1) as f64 / 1e9);
        let rate = |of: fn(&Tick) -> u64| {
            let (now, before) = (of(&tick), before.map_or(0, of));
            // A worker resets its counters for each measurement, so a lower value is the count since that reset.
            now.checked_sub(before).unwrap_or(now) as f64 / seconds
        };
        let (published, delivered) = (rate(|tick| tick.published), rate(|tick| tick.delivered));
        *latest = Some(LatestTick { tick, published, delivered });
    }

    /// Appends the second that ends at `now_ns` to the timeline.
    pub(crate) fn close_second(&mut self, planned: u32, nodes: Vec<NodeSecond>, now_ns: u64) {
        let ticks = || self.workers.iter().flatten();
        let sum = |of: fn(&Tick) -> u64| ticks().map(|latest| of(&latest.tick)).sum();
        let recent = std::mem::take(&mut self.recent);
        let quantile = |quantile| (recent.count() > 0).then(|| recent.quantile_ms(quantile));
        let second = Second {
            at_s: self.seconds_at(now_ns),
            planned,
            members: ticks().map(|latest| latest.tick.joined).sum(),
            published: ticks().map(|latest| latest.published).sum(),
            delivered: ticks().map(|latest| latest.delivered).sum(),
            p50_ms: quantile(0.5),
            p90_ms: quantile(0.9),
            p99_ms: quantile(0.99),
            max_ms: quantile(1.0),
            disconnects: sum(|tick| tick.disconnects),
            duplicated: sum(|tick| tick.duplicated),
            reordered: sum(|tick| tick.reordered),
            nodes,
        };
        self.timeline.seconds.push(second);
    }

    /// Adds an event at `now_ns`.
    pub(crate) fn mark(&mut self, kind: MarkKind, text: String, now_ns: u64) {
        self.timeline.marks.push(Mark { at_s: self.seconds_at(now_ns), kind, text });
    }

    /// The number of joined members according to the workers' latest progress reports.
    pub(crate) fn members(&self) -> u32 {
        self.workers.iter().flatten().map(|latest| latest.tick.joined).sum()
    }

    /// Converts a clock reading to seconds since the run began.
    pub(crate) fn seconds_at(&self, now_ns: u64) -> f64 {
        // Truncate to milliseconds, which is precise enough and keeps reports short.
        (now_ns.saturating_sub(self.started_ns) / 1_000_000) as f64 / 1000.0
    }

    /// The timeline so far.
    pub(crate) fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    /// Returns the complete timeline.
    pub(crate) fn finish(self) -> Timeline {
        self.timeline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn tick(at_ns: u64, published: u64, delivered: u64) -> Tick {
        let mut deliver = Latency::default();
        deliver.record_ns(2_000_000);
        Tick { at_ns, joined: 500, published, delivered, disconnects: 0, duplicated: 1, reordered: 2, deliver }
    }

    fn second(recorder: &mut Recorder, now_ns: u64) -> Second {
        recorder.close_second(1000, Vec::new(), now_ns);
        recorder.timeline().seconds.last().unwrap().clone()
    }

    #[test]
    fn a_second_sums_the_workers_using_each_workers_own_interval() {
        let mut recorder = Recorder::new(2, Vec::new(), SECOND);
        recorder.handle_tick(0, tick(2 * SECOND, 10, 5000));
        recorder.handle_tick(1, tick(2 * SECOND, 0, 5000));
        let first = second(&mut recorder, 2 * SECOND);
        assert_eq!((first.at_s, first.planned, first.members), (1.0, 1000, 1000));
        assert_eq!((first.published, first.delivered), (10.0, 10_000.0));
        assert_eq!((first.duplicated, first.reordered), (2, 4));
        assert!((first.p99_ms.unwrap() - 2.0).abs() < 0.01);
        recorder.handle_tick(0, tick(4 * SECOND, 20, 9000));
        recorder.handle_tick(1, tick(3 * SECOND, 0, 6000));
        let next = second(&mut recorder, 5 * SECOND);
        assert_eq!((next.published, next.delivered), (5.0, 3000.0));
    }

    #[test]
    fn a_new_phase_counts_from_zero_again() {
        let mut recorder = Recorder::new(1, Vec::new(), 0);
        recorder.handle_tick(0, tick(SECOND, 100, 100));
        recorder.handle_tick(0, tick(2 * SECOND, 7, 70));
        let second = second(&mut recorder, 2 * SECOND);
        assert_eq!((second.published, second.delivered), (7.0, 70.0));
    }

    #[test]
    fn a_second_without_ticks_has_no_latency() {
        let second = second(&mut Recorder::new(1, Vec::new(), 0), SECOND);
        assert_eq!((second.members, second.p50_ms), (0, None));
    }
}

//! The main figures of a measurement: where the JSON report stores each, and how it is shown.
//!
//! The text report and `compare` both take them from here, so that they show the same values.

use serde_json::Value;

use crate::util::format::{bytes, count, milliseconds};

/// One figure of a step.
pub(super) struct Figure {
    /// The label in a comparison.
    pub(super) name: &'static str,
    /// Formats a value.
    pub(super) show: fn(f64) -> String,
    /// Whether a higher value is an improvement.
    pub(super) more_is_better: bool,
    /// The same quantity in one second of the timeline, which shows how much it varies.
    pub(super) of_second: fn(&Value) -> Option<f64>,
    /// The JSON pointer to the value in a step.
    pointer: &'static str,
    /// Whether the figure is meaningless for a step without deliveries.
    needs_deliveries: bool,
}

pub(super) const RATE: Figure = Figure {
    name: "deliveries/s",
    show: count,
    more_is_better: true,
    of_second: |second| second["delivered"].as_f64(),
    pointer: "/deliveries_per_second",
    needs_deliveries: false,
};
const P50: Figure = Figure {
    name: "latency p50, ms",
    show: milliseconds,
    more_is_better: false,
    of_second: |second| second["p50_ms"].as_f64(),
    pointer: "/latency/deliver/p50_ms",
    needs_deliveries: true,
};
const P99: Figure = Figure {
    name: "latency p99, ms",
    of_second: |second| second["p99_ms"].as_f64(),
    pointer: "/latency/deliver/p99_ms",
    ..P50
};
pub(super) const CPU: Figure = Figure {
    name: "server CPU-s per million deliveries",
    show: |value| format!("{value:.2}"),
    more_is_better: false,
    of_second: |second| {
        let delivered = second["delivered"].as_f64().filter(|delivered| *delivered > 0.0)?;
        Some(sum_over_nodes(second, "cores")? * 1e6 / delivered)
    },
    pointer: "/server/cpu_seconds_per_million",
    needs_deliveries: true,
};
pub(super) const MEMORY: Figure = Figure {
    name: "server memory",
    show: bytes,
    more_is_better: false,
    of_second: |second| sum_over_nodes(second, "rss_bytes"),
    pointer: "/server/rss_bytes",
    needs_deliveries: false,
};

/// The figures that `compare` shows.
pub(super) const ALL: [Figure; 5] = [RATE, P50, P99, CPU, MEMORY];

impl Figure {
    /// The value in a step of a JSON report; `None` if it was not measured.
    pub(super) fn of_step(&self, step: &Value) -> Option<f64> {
        step.pointer(self.pointer)?.as_f64().filter(|_| !self.needs_deliveries || step["delivered"] != 0)
    }
}

fn sum_over_nodes(second: &Value, name: &str) -> Option<f64> {
    second["nodes"].as_array()?.iter().filter_map(|node| node[name].as_f64()).reduce(|sum, value| sum + value)
}

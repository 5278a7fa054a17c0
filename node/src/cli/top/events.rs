//! The rows of the event table in `top`: the last minute by event name, with the slowest first.

use std::cmp::Reverse;

use serde::Serialize;

use crate::{
    api::usage::events::{EventReport, EventsReport},
    metrics::{BOUNDS_MS, Durations, events::Totals},
};

/// The displayed values of one event name.
#[derive(Debug, Serialize)]
pub(super) struct EventRow {
    pub(super) event: String,
    pub(super) received: u64,
    pub(super) sent: u64,
    pub(super) bytes: u64,
    /// The time until the application's ack or, for an event that only clients acknowledge, until theirs.
    pub(super) ack: Option<Timing>,
    pub(super) handler: Option<Timing>,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Timing {
    pub(super) mean_us: u64,
    /// As [`p99_bound`].
    pub(super) p99_ms: u64,
}

impl Timing {
    fn of(times: &Durations) -> Option<Timing> {
        Some(Timing { mean_us: times.micros.checked_div(times.count())?, p99_ms: p99_bound(&times.buckets)? })
    }
}

pub(super) fn rows(report: &EventsReport) -> Vec<EventRow> {
    let row = |EventReport { event, totals: Totals { received, sent, handler, .. } }: &EventReport| EventRow {
        event: event.clone(),
        received: received.count,
        sent: sent.count,
        bytes: received.bytes.saturating_add(sent.bytes),
        ack: Timing::of(&received.acks).or_else(|| Timing::of(&sent.acks)),
        handler: Timing::of(handler),
    };
    let mut rows: Vec<EventRow> = report.events.iter().map(row).collect();
    // Whole milliseconds, so that fast events are ordered by their size instead of by noise.
    let mean_ms = |timing: Option<Timing>| timing.map_or(0, |timing| timing.mean_us / 1_000);
    rows.sort_by_key(|row| Reverse((mean_ms(row.ack).max(mean_ms(row.handler)), row.bytes)));
    rows
}

/// The bucket bound of the 99th percentile; `u64::MAX` beyond the last bound, and `None` without observations.
pub(super) fn p99_bound(counts: &[u64]) -> Option<u64> {
    let all: u64 = counts.iter().sum();
    let mut seen = 0;
    let bucket = counts.iter().position(|count| {
        seen += count;
        seen > 0 && seen * 100 >= all * 99
    })?;
    Some(BOUNDS_MS.get(bucket).copied().unwrap_or(u64::MAX))
}

//! This node's gauges and counters, every two seconds.
//!
//! Invariant: one hour of samples is kept. Times are Unix seconds.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::{KEPT_SECONDS, SAMPLE_SECONDS};
use crate::metrics::{CauseClass, CloseReason, Label as _};

/// A snapshot of this node's connection gauges and cumulative counters at one time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) time: u64,
    pub(crate) connections: u64,
    pub(crate) polling: u64,
    pub(crate) waiting: u64,
    pub(crate) received: u64,
    pub(crate) sent: u64,
    pub(crate) blocked_ms: u64,
    pub(crate) closed: [u64; CloseReason::ALL.len()],
    pub(crate) causes: [u64; CauseClass::ALL.len()],
}

#[derive(Debug, Default)]
pub(crate) struct Samples(Mutex<VecDeque<Sample>>);

impl Samples {
    /// Stores `sample` if it is the first in its period of `SAMPLE_SECONDS`, and drops the samples that are too old.
    pub(crate) fn record(&self, sample: Sample) {
        let samples = &mut *self.0.lock();
        // Drop samples from the future, because the wall clock can be set back.
        samples.truncate(samples.partition_point(|old| old.time <= sample.time));
        if samples.back().is_none_or(|last| last.time / SAMPLE_SECONDS < sample.time / SAMPLE_SECONDS) {
            samples.drain(..samples.partition_point(|old| old.time + KEPT_SECONDS < sample.time));
            samples.push_back(sample);
        }
    }

    /// The samples at the start and the end of an interval, unless it ends before the first sample.
    pub(crate) fn around(&self, start: u64, end: u64) -> Option<(Sample, Sample)> {
        let samples = &*self.0.lock();
        let at = |time| samples.partition_point(|sample| sample.time <= time).checked_sub(1);
        at(end).map(|end| (samples[at(start).unwrap_or(0)], samples[end]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_is_kept_and_the_clock_may_be_set_back() {
        let samples = Samples::default();
        let record = |time| samples.record(Sample { time, ..Sample::default() });
        let around = |start, end| samples.around(start, end).map(|(start, end)| (start.time, end.time));
        (0..=5_000).for_each(record);
        assert_eq!([around(0, 1_399), around(0, 1_403)], [None, Some((1_400, 1_402))]);
        record(4_000);
        assert_eq!(around(3_000, 5_000), Some((3_000, 4_000)));
    }
}

//! Earlier values of a few metrics, so that the console and `top` can show the recent past without a Prometheus.
//!
//! Invariant: it holds one hour of samples, and one minute of the values by event name. Times are Unix seconds.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;

use super::{CauseClass, CloseReason, Label as _, events::Totals};

pub(crate) const SAMPLE_SECONDS: u64 = 2;
pub(crate) const KEPT_SECONDS: u64 = 3_600;
const MARK_SECONDS: u64 = 10;
const MARKS: usize = 6;

/// The number of connections, and the values of counters.
#[derive(Clone, Copy, Debug, Default)]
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

/// The values of each listed event name.
pub(crate) type ByName = BTreeMap<String, Totals>;

#[derive(Debug, Default)]
struct Past {
    samples: VecDeque<Sample>,
    marks: VecDeque<(u64, ByName)>,
}

#[derive(Debug, Default)]
pub(crate) struct Recent(Mutex<Past>);

impl Recent {
    /// Keeps the first sample of each period.
    pub(crate) fn record(&self, sample: Sample, by_name: impl FnOnce() -> ByName) {
        let Past { samples, marks } = &mut *self.0.lock();
        // The wall clock can be set back.
        samples.truncate(samples.partition_point(|old| old.time <= sample.time));
        marks.retain(|(time, _)| *time <= sample.time);
        if samples.back().is_none_or(|last| last.time / SAMPLE_SECONDS < sample.time / SAMPLE_SECONDS) {
            samples.drain(..samples.partition_point(|old| old.time + KEPT_SECONDS < sample.time));
            samples.push_back(sample);
        }
        if marks.back().is_none_or(|(time, _)| time / MARK_SECONDS < sample.time / MARK_SECONDS) {
            marks.push_back((sample.time, by_name()));
            marks.drain(..marks.len().saturating_sub(MARKS));
        }
    }

    /// The samples at the start and the end of an interval, unless it ends before the first sample.
    pub(crate) fn around(&self, start: u64, end: u64) -> Option<(Sample, Sample)> {
        let samples = &self.0.lock().samples;
        let at = |time| samples.partition_point(|sample| sample.time <= time).checked_sub(1);
        at(end).map(|end| (samples[at(start).unwrap_or(0)], samples[end]))
    }

    /// The values by name of about a minute ago, with their time.
    pub(crate) fn minute_ago(&self) -> Option<(u64, ByName)> {
        self.0.lock().marks.front().cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_is_kept_and_the_clock_may_be_set_back() {
        let recent = Recent::default();
        let record = |time| recent.record(Sample { time, ..Sample::default() }, ByName::new);
        let around = |start, end| recent.around(start, end).map(|(start, end)| (start.time, end.time));
        (0..=5_000).for_each(record);
        assert_eq!([around(0, 1_399), around(0, 1_403)], [None, Some((1_400, 1_402))]);
        assert_eq!(recent.minute_ago().unwrap().0, 4_950);
        record(4_000);
        assert_eq!((around(3_000, 5_000), recent.minute_ago().unwrap().0), (Some((3_000, 4_000)), 4_000));
    }
}

//! The utilization of the busiest worker's event loop, for each second of the last hour.
//!
//! Invariant: a worker's report is attributed to the seconds that it covers, not to its arrival, because a busy worker
//! sends it late.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::KEPT_SECONDS;

/// The busiest worker's event loop utilization in percent, by Unix second. A second is absent if no linked worker
/// measured its utilization.
#[derive(Debug, Default)]
pub(crate) struct Utilization(Mutex<BTreeMap<u64, u8>>);

impl Utilization {
    /// Records that a worker had this utilization during the last `elapsed_ms`.
    pub(crate) fn record(&self, percent: u8, elapsed_ms: u64, now_ms: u64) {
        let (seconds, now) = (&mut *self.0.lock(), now_ms / 1_000);
        let horizon = now.saturating_sub(KEPT_SECONDS);
        for second in (now_ms.saturating_sub(elapsed_ms) / 1_000).max(horizon)..=now {
            seconds.entry(second).and_modify(|highest| *highest = percent.max(*highest)).or_insert(percent);
        }
        while seconds.first_key_value().is_some_and(|(second, _)| *second < horizon) {
            seconds.pop_first();
        }
    }

    /// The mean utilization, from 0 to 1, between the Unix seconds `start` and `end`. `None` without any measurement.
    pub(crate) fn mean(&self, start: u64, end: u64) -> Option<f64> {
        let seconds = self.0.lock();
        let percents = seconds.range(start.min(end)..end).map(|(_, percent)| f64::from(*percent));
        let (sum, count) = percents.fold((0.0, 0.0), |(sum, count), percent| (sum + percent, count + 1.0));
        (count > 0.0).then(|| f64::round(sum / count) / 100.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_report_applies_to_the_seconds_that_it_covers_and_the_busiest_worker_counts() {
        let utilization = Utilization::default();
        (100..120).for_each(|second| utilization.record(10, 0, second * 1_000));
        utilization.record(100, 9_000, 119_500);
        let means = [(90, 100), (100, 110), (110, 112), (100, 120)].map(|(start, end)| utilization.mean(start, end));
        assert_eq!(means, [None, Some(0.1), Some(1.0), Some(0.55)]);
        utilization.record(0, u64::MAX, 9_000_000);
        assert_eq!(utilization.mean(0, 5_400), None);
    }
}

//! Histograms of durations and sizes.
//!
//! Invariants:
//! - Every histogram has twelve bounds that double from one millisecond or one kibibyte, so histograms of one kind can
//!   be added.
//! - An observation is two atomic additions, without a lock.
//! - A bucket's count never decreases between scrapes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use persistence::COMMIT_BOUNDS_MS;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::{MetricType, TypedMetric};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::process::float;

/// Upper bounds of the buckets in milliseconds, followed by an overflow bucket. The store uses the same bounds.
pub(crate) const BOUNDS_MS: [u64; 12] = COMMIT_BOUNDS_MS;

/// The number of observations in each bucket, with the overflow bucket last.
pub(crate) type Counts = [u64; BOUNDS_MS.len() + 1];

const MICROS: u64 = 1_000;
const KIB: u64 = 1_024;

/// A histogram of durations.
#[derive(Clone, Debug, Default)]
pub(crate) struct Times(Arc<Buckets>);

/// A histogram of bytes, with bounds from 1 to 2,048 KiB.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sizes(Arc<Buckets>);

/// A histogram of durations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Durations {
    /// The number of durations of up to 1, 2, 4 … 2048 milliseconds, and of longer ones. Each is in one bucket.
    pub(crate) buckets: Counts,
    /// Their sum in microseconds.
    pub(crate) micros: u64,
}

impl Durations {
    pub(crate) fn count(&self) -> u64 {
        self.buckets.into_iter().fold(0, u64::saturating_add)
    }

    /// Applies `operation` to each pair of counters.
    pub(super) fn combine(&self, other: &Durations, operation: fn(u64, u64) -> u64) -> Durations {
        let buckets = std::array::from_fn(|index| operation(self.buckets[index], other.buckets[index]));
        Durations { buckets, micros: operation(self.micros, other.micros) }
    }
}

#[derive(Debug, Default)]
struct Buckets {
    counts: [AtomicU64; BOUNDS_MS.len() + 1],
    sum: AtomicU64,
}

impl Buckets {
    /// Records `amount`. Each bound is multiplied by `unit` for the comparison.
    fn observe(&self, amount: u64, unit: u64) {
        let bucket = BOUNDS_MS.partition_point(|bound| bound.saturating_mul(unit) < amount);
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum.fetch_add(amount, Ordering::Relaxed);
    }

    fn read(&self) -> Counts {
        self.counts.each_ref().map(|count| count.load(Ordering::Relaxed))
    }

    /// Encodes the histogram. `written` converts a raw amount to the exported unit.
    fn encode(
        &self,
        mut encoder: MetricEncoder<'_>,
        unit: u64,
        written: fn(u64) -> f64,
    ) -> Result<(), std::fmt::Error> {
        let bounds = BOUNDS_MS.iter().map(|bound| written(bound * unit)).chain([f64::INFINITY]);
        let buckets: Vec<(f64, u64)> = bounds.zip(self.read()).collect();
        let count = buckets.iter().map(|(_, count)| *count).fold(0, u64::saturating_add);
        encoder.encode_histogram::<NoLabelSet>(written(self.sum.load(Ordering::Relaxed)), count, &buckets, None)
    }
}

impl Times {
    /// Records one duration.
    pub(crate) fn observe(&self, took: Duration) {
        self.0.observe(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), MICROS);
    }

    /// Adds observations that were counted elsewhere: their bucket counts and their total duration.
    pub(crate) fn add(&self, counts: &Counts, took: Duration) {
        self.0.counts.iter().zip(counts).for_each(|(own, more)| {
            own.fetch_add(*more, Ordering::Relaxed);
        });
        self.0.sum.fetch_add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(crate) fn merge(&self, durations: &Durations) {
        self.add(&durations.buckets, Duration::from_micros(durations.micros));
    }

    pub(super) fn read(&self) -> Durations {
        Durations { buckets: self.0.read(), micros: self.0.sum.load(Ordering::Relaxed) }
    }

    /// Empties a histogram that is not exported.
    pub(super) fn take(&self) -> Durations {
        let take = |count: &AtomicU64| count.swap(0, Ordering::Relaxed);
        Durations { buckets: self.0.counts.each_ref().map(take), micros: take(&self.0.sum) }
    }

    /// The current bucket counts.
    pub(crate) fn counts(&self) -> Counts {
        self.0.read()
    }
}

impl Sizes {
    /// Records one size.
    pub(crate) fn observe(&self, bytes: usize) {
        self.0.observe(bytes as u64, KIB);
    }
}

impl EncodeMetric for Times {
    fn encode(&self, encoder: MetricEncoder<'_>) -> Result<(), std::fmt::Error> {
        self.0.encode(encoder, MICROS, |micros| Duration::from_micros(micros).as_secs_f64())
    }

    fn metric_type(&self) -> MetricType {
        Times::TYPE
    }
}

impl TypedMetric for Times {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for Sizes {
    fn encode(&self, encoder: MetricEncoder<'_>) -> Result<(), std::fmt::Error> {
        self.0.encode(encoder, KIB, float)
    }

    fn metric_type(&self) -> MetricType {
        Sizes::TYPE
    }
}

impl TypedMetric for Sizes {
    const TYPE: MetricType = MetricType::Histogram;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_time_is_in_the_first_bucket_that_holds_it() {
        let times = Times::default();
        for micros in [0, 1_000, 1_001, 2_048_000, 2_048_001, 90_000_000] {
            times.observe(Duration::from_micros(micros));
        }
        assert_eq!(times.counts(), [2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2]);
        times.add(&[1; 13], Duration::from_secs(1));
        assert_eq!(times.counts(), [3, 2, 1, 1, 1, 1, 1, 1, 1, 1, 1, 2, 3]);
    }

    #[test]
    fn each_size_is_in_the_first_bucket_that_holds_it() {
        let sizes = Sizes::default();
        [0, 1_024, 1_025, 2 << 20, (2 << 20) + 1].into_iter().for_each(|bytes| sizes.observe(bytes));
        assert_eq!(sizes.0.read(), [2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1]);
    }
}

//! Mergeable latency histograms, so that percentiles are never averaged.
//!
//! A histogram holds microseconds up to one hour with three significant digits. It is serialized as base64 of the
//! HdrHistogram V2 format.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Deserializer, Serializer as _, V2Serializer};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The longest recordable duration: one hour, in microseconds. Longer durations are clamped to it.
const MAX_US: u64 = 3_600_000_000;
const SIGNIFICANT_DIGITS: u8 = 3;

/// Points in a percentile curve for each halving of the distance to 100%.
const SPECTRUM_STEPS: u32 = 5;

/// A distribution of durations.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Latency(Histogram<u64>);

/// Count, mean and percentiles of a latency distribution, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, JsonSchema)]
pub(crate) struct Summary {
    pub(crate) count: u64,
    pub(crate) mean_ms: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p90_ms: f64,
    pub(crate) p95_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p999_ms: f64,
    pub(crate) max_ms: f64,
}

impl Default for Latency {
    #[expect(clippy::expect_used, reason = "the bounds are constants; every test of this module proves them accepted")]
    fn default() -> Latency {
        Latency(Histogram::new_with_bounds(1, MAX_US, SIGNIFICANT_DIGITS).expect("constant bounds are valid"))
    }
}

impl Latency {
    /// Adds one duration.
    pub(crate) fn record_ns(&mut self, nanoseconds: u64) {
        self.0.saturating_record((nanoseconds / 1000).max(1));
    }

    /// Adds all of `other`.
    pub(crate) fn merge(&mut self, other: &Latency) {
        // Both have the same bounds, so nothing in `other` can be out of range.
        let _ = self.0.add(&other.0);
    }

    /// How many durations were recorded.
    pub(crate) fn count(&self) -> u64 {
        self.0.len()
    }

    /// The duration at `quantile` (0 to 1), in milliseconds; 0 if the histogram is empty.
    pub(crate) fn quantile_ms(&self, quantile: f64) -> f64 {
        milliseconds(self.0.value_at_quantile(quantile))
    }

    /// The longest recorded duration, in milliseconds.
    pub(crate) fn max_ms(&self) -> f64 {
        milliseconds(self.0.max())
    }

    /// The percentile curve as (quantile, milliseconds) points, denser towards the tail.
    pub(crate) fn spectrum(&self) -> Vec<(f64, f64)> {
        if self.count() == 0 {
            return Vec::new();
        }
        let points = self.0.iter_quantiles(SPECTRUM_STEPS);
        points.map(|point| (point.quantile_iterated_to(), milliseconds(point.value_iterated_to()))).collect()
    }

    /// The count, mean and common percentiles.
    pub(crate) fn summary(&self) -> Summary {
        Summary {
            count: self.count(),
            mean_ms: self.0.mean() / 1000.0,
            p50_ms: self.quantile_ms(0.50),
            p90_ms: self.quantile_ms(0.90),
            p95_ms: self.quantile_ms(0.95),
            p99_ms: self.quantile_ms(0.99),
            p999_ms: self.quantile_ms(0.999),
            max_ms: self.max_ms(),
        }
    }
}

/// Adds up counts that have the same key.
pub(crate) fn sum_counts<'a>(all: impl Iterator<Item = &'a BTreeMap<String, u64>>) -> BTreeMap<String, u64> {
    let mut sums = BTreeMap::new();
    for (key, times) in all.flatten() {
        *sums.entry(key.clone()).or_default() += times;
    }
    sums
}

fn milliseconds(microseconds: u64) -> f64 {
    microseconds as f64 / 1000.0
}

impl Serialize for Latency {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut bytes = Vec::new();
        V2Serializer::new().serialize(&self.0, &mut bytes).map_err(serde::ser::Error::custom)?;
        serializer.serialize_str(&STANDARD.encode(bytes))
    }
}

impl<'de> Deserialize<'de> for Latency {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Latency, D::Error> {
        use serde::de::Error;
        let text = String::deserialize(deserializer)?;
        let bytes = STANDARD.decode(text).map_err(D::Error::custom)?;
        let histogram = Deserializer::new().deserialize(&mut bytes.as_slice()).map_err(D::Error::custom)?;
        let mut latency = Latency::default();
        latency.0.add(&histogram).map_err(D::Error::custom)?;
        Ok(latency)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(milliseconds: impl IntoIterator<Item = u64>) -> Latency {
        let mut latency = Latency::default();
        milliseconds.into_iter().for_each(|ms| latency.record_ns(ms * 1_000_000));
        latency
    }

    #[test]
    fn merging_gives_the_percentiles_of_the_whole_and_not_their_mean() {
        let mut whole = of(std::iter::repeat_n(1, 990));
        whole.merge(&of(std::iter::repeat_n(100, 10)));
        assert_eq!(whole.count(), 1000);
        assert!((whole.quantile_ms(0.5) - 1.0).abs() < 0.01, "{}", whole.quantile_ms(0.5));
        assert!((whole.quantile_ms(0.999) - 100.0).abs() < 0.1, "{}", whole.quantile_ms(0.999));
        assert!((whole.max_ms() - 100.0).abs() < 0.1, "{}", whole.max_ms());
    }

    #[test]
    fn a_histogram_round_trips_through_json() {
        let latency = of([1, 2, 3, 500, 60_000]);
        let text = serde_json::to_string(&latency).unwrap();
        assert_eq!(serde_json::from_str::<Latency>(&text).unwrap(), latency);
    }

    #[test]
    fn the_curve_rises_from_the_fastest_to_the_slowest() {
        let curve = of(1..=10_000).spectrum();
        assert!(curve.len() > 20 && curve.len() < 200, "{} points", curve.len());
        assert!(curve.windows(2).all(|pair| pair[0].0 <= pair[1].0 && pair[0].1 <= pair[1].1));
        let (quantile, slowest) = curve[curve.len() - 1];
        assert!((quantile - 1.0).abs() < 1e-9 && (slowest / 10_000.0 - 1.0).abs() < 0.001, "{slowest}");
        assert_eq!(Latency::default().spectrum(), []);
    }

    #[test]
    fn an_empty_distribution_has_zeros() {
        assert_eq!(Latency::default().summary(), Summary::default());
    }

    #[test]
    fn nothing_is_too_short_or_too_long_to_be_recorded() {
        let mut latency = Latency::default();
        latency.record_ns(0);
        latency.record_ns(u64::MAX);
        assert_eq!(latency.count(), 2);
    }

    #[test]
    fn garbage_from_another_process_is_an_error() {
        for text in ["\"\"", "\"!!\"", "\"AAAA\"", "7"] {
            assert!(serde_json::from_str::<Latency>(text).is_err(), "{text}");
        }
    }
}

//! Pass/fail conditions of a run, such as `deliver.p99<50ms`, `lost==0` or `rate>=100000`.
//!
//! Metric names are validated when the command line is parsed. An expectation on a metric that was not measured fails.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::Deserialize;

use crate::client::Dialect;

/// Expectations that apply by default, whatever the kind of server.
const ALWAYS: [&str; 4] = ["absent==0", "disconnects==0", "lost==0", "duplicated==0"];
/// Expectations implied for dialects that guarantee a single message order per room.
const ORDERED: [&str; 4] = ["reordered==0", "orders<=1", "refused==0", "offsets_back==0"];

/// A metric, a comparison operator and a bound.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Expectation {
    /// The original text, for reports.
    pub(crate) text: String,
    /// The metric that is compared with the bound.
    pub(crate) metric: Metric,
    comparison: Comparison,
    bound: f64,
}

/// A metric that an expectation can refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Metric {
    /// A percentile of a distribution, in milliseconds.
    Latency(Series, Quantile),
    /// A count or rate.
    Count(Counter),
}

/// The latency distributions of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Series {
    /// Intended send time to the arrival at a member.
    Deliver,
    /// Intended send time to the arrival at the last member.
    Last,
    /// Intended send time to the publisher's ack.
    Publish,
    /// Start of the TCP connection to the Socket.IO CONNECT reply.
    Connect,
    /// Join request to its ack.
    Join,
    /// Connection loss until the member is back in its room.
    Reconnect,
    /// Intended to actual send time: how late the generator was.
    Slip,
    /// A journey's HTTP request to its response.
    Request,
    /// A journey's `emit` to its ack.
    Ack,
    /// The start of a journey's `wait` to its event.
    Wait,
}

/// The percentiles that an expectation can refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quantile {
    P50,
    P90,
    P95,
    P99,
    P999,
    Max,
}

/// The counts and rates of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Counter {
    Lost,
    LostSilently,
    /// Deliveries whose message was sent while the member had no session.
    Missed,
    /// Deliveries that were not owed to their receiver.
    Foreign,
    Gaps,
    Duplicated,
    Reordered,
    /// Distinct message orders observed in one room: 1 for an ordered room, 0 if no member stayed connected.
    Orders,
    /// Members that were not joined when the measurement began.
    Absent,
    /// Members that were not joined when the measurement ended.
    Away,
    Disconnects,
    /// Publishes that were refused or never acked.
    Refused,
    /// Publish acks whose offset did not increase.
    OffsetsBack,
    /// Deliveries per second.
    Rate,
    /// Server CPU seconds per million deliveries.
    CpuPerMillion,
    /// Server memory per connection, in bytes.
    RssPerConnection,
    /// Steps of a journey that failed.
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Less,
    AtMost,
    Equal,
    AtLeast,
    Greater,
}

/// An expectation that cannot be parsed.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub(crate) enum ExpectationError {
    #[error("`{0}` has no comparison operator; write for example `deliver.p99<50ms` or `lost==0`")]
    NoComparison(String),
    #[error("unknown metric `{0}`; expected one of {names}", names = names())]
    UnknownMetric(String),
    #[error("`{0}` has an invalid bound; latencies need a unit such as `50ms`, other metrics are plain numbers")]
    BadBound(String),
}

/// The comparison operators, longest first, so that `<=` is not read as `<` and `=`.
const COMPARISONS: [(&str, Comparison); 5] = [
    ("<=", Comparison::AtMost),
    (">=", Comparison::AtLeast),
    ("==", Comparison::Equal),
    ("<", Comparison::Less),
    (">", Comparison::Greater),
];

const SERIES: [(&str, Series); 10] = [
    ("deliver", Series::Deliver),
    ("last", Series::Last),
    ("publish", Series::Publish),
    ("connect", Series::Connect),
    ("join", Series::Join),
    ("reconnect", Series::Reconnect),
    ("slip", Series::Slip),
    ("request", Series::Request),
    ("ack", Series::Ack),
    ("wait", Series::Wait),
];

const QUANTILES: [(&str, Quantile); 6] = [
    ("p50", Quantile::P50),
    ("p90", Quantile::P90),
    ("p95", Quantile::P95),
    ("p99", Quantile::P99),
    ("p999", Quantile::P999),
    ("max", Quantile::Max),
];

const COUNTERS: [(&str, Counter); 17] = [
    ("lost", Counter::Lost),
    ("lost_silently", Counter::LostSilently),
    ("missed", Counter::Missed),
    ("foreign", Counter::Foreign),
    ("gaps", Counter::Gaps),
    ("duplicated", Counter::Duplicated),
    ("reordered", Counter::Reordered),
    ("orders", Counter::Orders),
    ("absent", Counter::Absent),
    ("away", Counter::Away),
    ("disconnects", Counter::Disconnects),
    ("refused", Counter::Refused),
    ("offsets_back", Counter::OffsetsBack),
    ("failed", Counter::Failed),
    ("rate", Counter::Rate),
    ("cpu_per_million", Counter::CpuPerMillion),
    ("rss_per_connection", Counter::RssPerConnection),
];

/// Prepends the expectations that `dialect` implies to those the user `requested`.
pub(crate) fn with_implied(dialect: &Dialect, requested: Vec<Expectation>) -> Vec<Expectation> {
    let ordered = matches!(dialect, Dialect::Room | Dialect::Unacked);
    let implied = ALWAYS.into_iter().chain(ORDERED.into_iter().filter(|_| ordered));
    let implied = implied.chain((*dialect == Dialect::Journey).then_some("failed==0"));
    let implied: Vec<Expectation> = implied.filter_map(|text| text.parse().ok()).collect();
    // An explicit expectation such as `lost<10` replaces the implied one for the same metric.
    let metrics: Vec<Metric> = requested.iter().map(|it| it.metric).collect();
    implied.into_iter().filter(|it| !metrics.contains(&it.metric)).chain(requested).collect()
}

impl TryFrom<String> for Expectation {
    type Error = ExpectationError;

    fn try_from(text: String) -> Result<Expectation, ExpectationError> {
        text.parse()
    }
}

impl Expectation {
    /// Whether `value` meets the expectation. `None` (not measured) never does.
    pub(crate) fn is_met(&self, value: Option<f64>) -> bool {
        value.is_some_and(|value| match self.comparison {
            Comparison::Less => value < self.bound,
            Comparison::AtMost => value <= self.bound,
            Comparison::Equal => (value - self.bound).abs() < f64::EPSILON,
            Comparison::AtLeast => value >= self.bound,
            Comparison::Greater => value > self.bound,
        })
    }
}

impl FromStr for Expectation {
    type Err = ExpectationError;

    fn from_str(text: &str) -> Result<Expectation, ExpectationError> {
        let found = COMPARISONS.iter().find_map(|(sign, comparison)| Some((text.split_once(sign)?, *comparison)));
        let ((name, bound), comparison) = found.ok_or_else(|| ExpectationError::NoComparison(text.to_owned()))?;
        let name = name.trim();
        let metric = metric(name).ok_or_else(|| ExpectationError::UnknownMetric(name.to_owned()))?;
        let bound = match metric {
            Metric::Latency(..) => milliseconds(bound.trim()),
            Metric::Count(_) => bound.trim().parse().ok(),
        };
        let bound = bound.filter(|bound: &f64| bound.is_finite());
        let bound = bound.ok_or_else(|| ExpectationError::BadBound(text.to_owned()))?;
        Ok(Expectation { text: text.to_owned(), metric, comparison, bound })
    }
}

impl fmt::Display for Expectation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

fn metric(name: &str) -> Option<Metric> {
    if let Some((series, quantile)) = name.split_once('.') {
        return Some(Metric::Latency(named(&SERIES, series)?, named(&QUANTILES, quantile)?));
    }
    named(&COUNTERS, name).map(Metric::Count)
}

fn named<T: Copy>(table: &[(&str, T)], name: &str) -> Option<T> {
    table.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| *value)
}

/// Parses a latency bound. Unlike `input::duration`, it accepts fractions such as `1.5ms`.
fn milliseconds(text: &str) -> Option<f64> {
    let digits = text.find(|c: char| c.is_alphabetic())?;
    let (number, unit) = text.split_at(digits);
    let unit: Duration = crate::util::input::duration(&format!("1{}", unit.trim())).ok()?;
    let number: f64 = number.trim().parse().ok()?;
    (number >= 0.0).then_some(number * unit.as_secs_f64() * 1000.0)
}

fn names() -> String {
    let series = SERIES.iter().map(|(name, _)| format!("{name}.p50/p90/p95/p99/p999/max"));
    let counters = COUNTERS.iter().map(|(name, _)| (*name).to_owned());
    series.chain(counters).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Expectation {
        text.parse().unwrap()
    }

    #[test]
    fn a_latency_bound_is_compared_in_milliseconds() {
        let expectation = parsed("deliver.p99<50ms");
        assert_eq!(expectation.metric, Metric::Latency(Series::Deliver, Quantile::P99));
        assert!(expectation.is_met(Some(49.999)));
        assert!(!expectation.is_met(Some(50.0)));
        assert!(parsed("join.max <= 1.5s").is_met(Some(1500.0)));
        assert!(!parsed("slip.p50>250us").is_met(Some(0.25)));
    }

    #[test]
    fn every_comparison_operator_works() {
        for (text, met) in [
            ("lost<1", [true, false, false]),
            ("lost<=1", [true, true, false]),
            ("lost==1", [false, true, false]),
            ("lost>=1", [false, true, true]),
            ("lost>1", [false, false, true]),
        ] {
            let expectation = parsed(text);
            assert_eq!([0.0, 1.0, 2.0].map(|value| expectation.is_met(Some(value))), met, "{text}");
        }
    }

    #[test]
    fn an_unmeasured_metric_fails_its_expectation() {
        assert!(!parsed("cpu_per_million<1000").is_met(None));
    }

    #[test]
    fn every_name_is_understood_and_named_in_the_help() {
        let help = names();
        for (name, counter) in COUNTERS {
            assert_eq!(parsed(&format!("{name}==0")).metric, Metric::Count(counter));
            assert!(help.contains(name));
        }
        for (name, series) in SERIES {
            for (quantile_name, quantile) in QUANTILES {
                let expectation = parsed(&format!("{name}.{quantile_name}<1s"));
                assert_eq!(expectation.metric, Metric::Latency(series, quantile));
            }
        }
    }

    #[test]
    fn implied_expectations_depend_on_the_dialect_and_explicit_ones_replace_them() {
        let texts = |dialect: &str, requested: &[&str]| -> Vec<String> {
            let requested = requested.iter().map(|text| parsed(text)).collect();
            with_implied(&dialect.parse().unwrap(), requested).iter().map(ToString::to_string).collect()
        };
        assert_eq!(texts("emit:join,publish", &[]), ALWAYS);
        let all = texts("room", &["lost<10"]);
        assert_eq!(all.len(), ALWAYS.len() + ORDERED.len());
        assert!(all.contains(&"lost<10".to_owned()) && !all.contains(&"lost==0".to_owned()));
    }

    #[test]
    fn an_expectation_that_cannot_be_checked_is_refused() {
        assert!(matches!("lost".parse::<Expectation>(), Err(ExpectationError::NoComparison(_))));
        assert!(matches!("found==0".parse::<Expectation>(), Err(ExpectationError::UnknownMetric(_))));
        assert!(matches!("deliver.p98<1s".parse::<Expectation>(), Err(ExpectationError::UnknownMetric(_))));
        for bad in ["deliver.p99<50", "deliver.p99<ms", "deliver.p99<-1ms", "lost==none", "lost==", "lost==inf"] {
            assert!(matches!(bad.parse::<Expectation>(), Err(ExpectationError::BadBound(_))), "{bad}");
        }
    }
}

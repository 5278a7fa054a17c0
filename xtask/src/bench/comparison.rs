//! Compares two peers' values of a metric over the rounds of one run.
//!
//! Invariants: a ratio needs three rounds, and ranges that do not overlap; it pairs the values of the same round.

use super::suite::{Measurement, Scenario};
use std::fmt;

/// The fewest rounds whose range indicates the noise.
const ROUNDS_MIN: usize = 3;

/// How one peer's values of a metric relate to another's.
#[derive(Debug, PartialEq)]
enum Comparison {
    TooFewRounds,
    RangesOverlap,
    /// The median of the rounds' ratios.
    Ratio(f64),
}

impl Comparison {
    /// Compares the metric at `index`. Each peer has its measurements in the order of the rounds.
    fn of(ours: &[&Measurement], theirs: &[&Measurement], index: usize) -> Comparison {
        let pairs = ours.iter().zip(theirs).filter_map(|(ours, theirs)| ours.value(index).zip(theirs.value(index)));
        let ratios: Vec<f64> = pairs.filter(|(_, theirs)| *theirs > 0.0).map(|(ours, theirs)| ours / theirs).collect();
        let ratio = (ratios.len() >= ROUNDS_MIN).then(|| median(ratios)).flatten();
        match (ratio, spread(ours, index), spread(theirs, index)) {
            (Some(ratio), Some([low, _, high]), Some([from, _, to])) if high < from || to < low => Self::Ratio(ratio),
            (Some(_), ..) => Self::RangesOverlap,
            (None, ..) => Self::TooFewRounds,
        }
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooFewRounds => formatter.write_str("too few rounds"),
            Self::RangesOverlap => formatter.write_str("ranges overlap"),
            Self::Ratio(ratio) => write!(formatter, "{ratio:.2}×"),
        }
    }
}

/// The lines that compare two peers in a scenario, with one for each metric that both have.
pub(super) fn lines(scenario: &Scenario, measurements: &[Measurement], [one, other]: [&str; 2]) -> Vec<String> {
    let all: Vec<&Measurement> = measurements.iter().collect();
    let (ours, theirs) = (of_peer(&all, one), of_peer(&all, other));
    let line = |(index, heading): (usize, &str)| {
        let (our, their) = (spread(&ours, index)?, spread(&theirs, index)?);
        let comparison =
            if their[2] > 0.0 { format!("; {}", Comparison::of(&ours, &theirs, index)) } else { String::new() };
        Some(format!("  {heading}: {} to {}{comparison}", with_range(our), with_range(their)))
    };
    let mut lines: Vec<String> = scenario.metrics.iter().map(|it| it.heading).enumerate().filter_map(line).collect();
    if !lines.is_empty() {
        let late = |runs: &[&Measurement]| if runs.iter().any(|it| it.generator_late) { " †" } else { "" };
        lines.insert(0, format!("{}: {one}{} to {other}{}", scenario.name, late(&ours), late(&theirs)));
    }
    lines
}

pub(super) fn of_peer<'a>(measurements: &[&'a Measurement], peer: &str) -> Vec<&'a Measurement> {
    measurements.iter().copied().filter(|one| one.peer == peer).collect()
}

/// The minimum, median and maximum of a metric over the measurements that have it.
pub(super) fn spread(measurements: &[&Measurement], index: usize) -> Option<[f64; 3]> {
    let values: Vec<f64> = measurements.iter().filter_map(|measurement| measurement.value(index)).collect();
    let (low, high) = (values.iter().copied().reduce(f64::min)?, values.iter().copied().reduce(f64::max)?);
    Some([low, median(values)?, high])
}

/// Formats a [`spread`] as its median, and its range if the values differ.
pub(super) fn with_range(spread: [f64; 3]) -> String {
    let [low, median, high] = spread.map(short);
    if low == high { median } else { format!("{median} ({low}–{high})") }
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let half = values.len() / 2;
    let upper = *values.get(half)?;
    Some(if values.len() % 2 == 1 { upper } else { f64::midpoint(values[half - 1], upper) })
}

/// Formats a value with about three significant digits, using the suffixes k and M.
fn short(value: f64) -> String {
    match value {
        v if v >= 999_500.0 => format!("{:.2}M", v / 1e6),
        v if v >= 99_950.0 => format!("{:.0}k", v / 1e3),
        v if v >= 9_995.0 => format!("{:.1}k", v / 1e3),
        v if v >= 99.95 => format!("{v:.0}"),
        v if v >= 9.995 => format!("{v:.1}"),
        0.0 => "0".to_owned(),
        v => format!("{v:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::rooms::SUITE;

    /// One measurement of the suite's first scenario for each value.
    fn rounds(peer: &'static str, values: &[f64]) -> Vec<Measurement> {
        let empty = || Measurement::of(&SUITE.scenarios[0], &SUITE.peers[0], &().into());
        values.iter().map(|value| Measurement { peer, values: vec![Some(*value)], ..empty() }).collect()
    }

    fn compare(ours: &[f64], theirs: &[f64]) -> Comparison {
        let (ours, theirs) = (rounds("a", ours), rounds("b", theirs));
        Comparison::of(&ours.iter().collect::<Vec<_>>(), &theirs.iter().collect::<Vec<_>>(), 0)
    }

    #[test]
    fn a_ratio_needs_three_rounds_and_separate_ranges() {
        assert_eq!(compare(&[10.0, 10.0], &[1.0, 1.0]), Comparison::TooFewRounds);
        assert_eq!(compare(&[10.0, 10.0, 10.0], &[1.0, 1.0]), Comparison::TooFewRounds);
        assert_eq!(compare(&[2.0, 4.0, 6.0], &[1.0, 2.0, 3.0]), Comparison::RangesOverlap);
        assert_eq!(compare(&[3.0, 4.0, 6.0], &[1.0, 2.0, 3.0]), Comparison::RangesOverlap);
        assert_eq!(compare(&[1.0, 2.0, 3.0], &[4.0, 8.0, 12.0]), Comparison::Ratio(0.25));
    }

    #[test]
    fn a_ratio_pairs_the_values_of_one_round() {
        // The ratio of the medians would be 5.
        assert_eq!(compare(&[500.0, 360.0, 800.0], &[100.0, 90.0, 200.0]), Comparison::Ratio(4.0));
    }

    #[test]
    fn the_printed_comparison_has_both_ranges() {
        let measurements = [rounds("a", &[1.0, 2.0, 3.0]), rounds("b", &[2.5, 2.5, 2.5])];
        let measurements: Vec<Measurement> = measurements.into_iter().flatten().collect();
        let printed = |peers| lines(&SUITE.scenarios[0], &measurements, peers);
        assert_eq!(printed(["a", "b"]), ["Steady rate: a to b", "  p50 ms: 2.00 (1.00–3.00) to 2.50; ranges overlap"]);
        assert!(printed(["a", "c"]).is_empty());
    }

    #[test]
    fn the_median_of_an_even_number_is_between_the_middle_two() {
        let measurements = rounds("starling", &[4.0, 1.0, 3.0, 2.0]);
        let all: Vec<&Measurement> = measurements.iter().collect();
        assert_eq!(spread(&all, 0), Some([1.0, 2.5, 4.0]));
        assert_eq!(spread(&all[..3], 0), Some([1.0, 3.0, 4.0]));
        assert_eq!(spread(&all, 1), None);
    }

    #[test]
    fn values_are_shortened_without_losing_their_magnitude() {
        let shown = [0.0, 0.456, 12.345, 123.4, 9_994.0, 12_345.0, 2_345_678.0].map(short);
        assert_eq!(shown, ["0", "0.46", "12.3", "123", "9994", "12.3k", "2.35M"]);
    }
}

//! `loadtest compare`: separates real changes between runs from noise.
//!
//! Each measurement is split into a few time windows, each with its own median. A metric has changed if the medians of
//! all "before" runs and those of all "after" runs do not overlap. With five windows per side, that happens by chance
//! for less than one metric in a hundred. More pairs of runs add confidence, because two runs vary more than two
//! windows of one run.

use std::path::PathBuf;

use serde_json::Value;

use super::files::{FileError, JsonReport};
use crate::util::format::count;

/// Number of time windows that a measurement is split into.
const WINDOWS: usize = 5;

/// Arguments of `compare`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CompareArgs {
    /// Two reports of `run --json`. More pairs add confidence: BEFORE AFTER BEFORE AFTER.
    #[arg(value_name = "BEFORE AFTER", num_args = 2.., required = true)]
    reports: Vec<PathBuf>,
    /// Exit with 99 if a metric regressed by more than this percentage and the change is not noise.
    #[arg(long, value_name = "PERCENT")]
    fail_over: Option<f64>,
}

/// A compared metric.
struct Metric {
    name: &'static str,
    /// Extracts the metric from one second of the timeline.
    extract: fn(&Value) -> Option<f64>,
    more_is_better: bool,
}

const METRICS: [Metric; 5] = [
    Metric { name: "deliveries/s", extract: |second| second["delivered"].as_f64(), more_is_better: true },
    Metric { name: "latency p50, ms", extract: |second| second["p50_ms"].as_f64(), more_is_better: false },
    Metric { name: "latency p99, ms", extract: |second| second["p99_ms"].as_f64(), more_is_better: false },
    Metric { name: "server CPU-s per million deliveries", extract: cpu_per_million, more_is_better: false },
    Metric {
        name: "server memory, MiB",
        extract: |second| Some(sum_over_nodes(second, "rss_bytes")? / 1048576.0),
        more_is_better: false,
    },
];

/// Error counters that should be zero. A change in them is never treated as noise.
const FAULTS: [&str; 4] = ["lost", "duplicated", "reordered", "disconnects"];

/// How a metric changed between the runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Better,
    Worse,
    Noise,
}

/// Prints the comparison. Returns `false` if a regression exceeds `--fail-over`.
///
/// # Errors
/// A report cannot be read, or there is nothing to compare.
pub(crate) fn command(args: &CompareArgs) -> anyhow::Result<bool> {
    anyhow::ensure!(args.reports.len().is_multiple_of(2), "reports come in pairs: BEFORE AFTER");
    let read = |path: &PathBuf| JsonReport::read(path).map(|report| report.value);
    let reports = args.reports.iter().map(read).collect::<Result<Vec<Value>, FileError>>()?;
    let side = |first: usize| reports.iter().skip(first).step_by(2).collect::<Vec<_>>();
    let (before, after) = (side(0), side(1));
    if let Some(difference) = different_parameters(before[0], after[0]) {
        println!("the runs used different loads: {difference}\n");
    }
    let steps = before.iter().chain(&after).map(|report| steps(report).len()).min().unwrap_or(0);
    anyhow::ensure!(steps > 0, "a report without a measurement cannot be compared");
    let mut passed = true;
    for step in 0..steps {
        println!("{} members", count(step_at(before[0], step)["members"].as_f64().unwrap_or_default()));
        for metric in &METRICS {
            passed &= print_metric(metric, &before, &after, step, args.fail_over);
        }
        for fault in FAULTS {
            let sum =
                |side: &[&Value]| side.iter().filter_map(|report| step_at(report, step)[fault].as_u64()).sum::<u64>();
            let (was, is) = (sum(&before), sum(&after));
            if was + is > 0 {
                println!("  {fault:<36} {was:>12} {is:>12}");
                passed &= args.fail_over.is_none() || is <= was;
            }
        }
    }
    Ok(passed)
}

fn print_metric(metric: &Metric, before: &[&Value], after: &[&Value], step: usize, fail_over: Option<f64>) -> bool {
    let all = |side: &[&Value]| {
        side.iter().flat_map(|report| window_medians(report, step, metric.extract)).collect::<Vec<f64>>()
    };
    let (mut was, mut is) = (all(before), all(after));
    let (Some(then), Some(now)) = (median(&mut was), median(&mut is)) else { return true };
    let percent = (now - then) / then.abs().max(1e-9) * 100.0;
    let change = change(&was, &is, metric.more_is_better);
    let verdict = match change {
        Change::Better => "better",
        Change::Worse => "worse",
        Change::Noise => "noise",
    };
    println!("  {:<36} {:>12} {:>12} {percent:>+8.1} %  {verdict}", metric.name, short(then), short(now));
    change != Change::Worse || fail_over.is_none_or(|most| percent.abs() <= most)
}

/// Classifies two sorted lists of window medians. Overlapping ranges count as noise.
fn change(before: &[f64], after: &[f64], more_is_better: bool) -> Change {
    let (Some(least), Some(most)) = (before.first(), before.last()) else { return Change::Noise };
    let (rose, fell) = (after.first() > Some(most), after.last() < Some(least));
    match (rose, fell) {
        // With fewer than three medians on one side, the ranges often fail to overlap by chance.
        _ if before.len().min(after.len()) < 3 => Change::Noise,
        (false, false) => Change::Noise,
        (true, _) if more_is_better => Change::Better,
        (_, true) if !more_is_better => Change::Better,
        _ => Change::Worse,
    }
}

/// Splits measurement number `step` into time windows, and returns the median of the metric `of` in each.
fn window_medians(report: &Value, step: usize, of: fn(&Value) -> Option<f64>) -> Vec<f64> {
    let span = &step_at(report, step)["span_s"];
    let (begin, end) = (span[0].as_f64().unwrap_or(0.0), span[1].as_f64().unwrap_or(0.0));
    // Skip the first second, which partly precedes the measurement.
    let within = |second: &&Value| second["at_s"].as_f64().is_some_and(|at| at > begin + 1.0 && at <= end);
    let seconds = report["timeline"]["seconds"].as_array().into_iter().flatten();
    let values: Vec<f64> = seconds.filter(within).filter_map(of).collect();
    let size = values.len().div_ceil(WINDOWS).max(1);
    values.chunks(size).filter_map(|window| median(&mut window.to_vec())).collect()
}

/// Sorts `values` and returns their median.
fn median(values: &mut [f64]) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

fn sum_over_nodes(second: &Value, name: &str) -> Option<f64> {
    second["nodes"].as_array()?.iter().filter_map(|node| node[name].as_f64()).reduce(|sum, value| sum + value)
}

fn cpu_per_million(second: &Value) -> Option<f64> {
    let delivered = second["delivered"].as_f64().filter(|delivered| *delivered > 0.0)?;
    Some(sum_over_nodes(second, "cores")? * 1e6 / delivered)
}

fn steps(report: &Value) -> &[Value] {
    report["steps"].as_array().map_or(&[], Vec::as_slice)
}

fn step_at(report: &Value, step: usize) -> &Value {
    &report["steps"][step]
}

/// Describes the first load parameter that differs between two reports.
fn different_parameters(before: &Value, after: &Value) -> Option<String> {
    const IRRELEVANT: [&str; 4] = ["targets", "admins", "server_pids", "expectations"];
    let parameters = before["parameters"].as_object()?;
    let differs = parameters
        .iter()
        .find(|(name, value)| !IRRELEVANT.contains(&name.as_str()) && after["parameters"][name.as_str()] != **value);
    differs.map(|(name, value)| format!("{name} was {value} and is {}", after["parameters"][name.as_str()]))
}

fn short(value: f64) -> String {
    if value.abs() < 100.0 { format!("{value:.2}") } else { count(value) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn report(delivered: impl Fn(u32) -> f64) -> Value {
        let second = |at: u32| json!({"at_s": f64::from(at), "delivered": delivered(at), "nodes": [{"cores": 0.5}]});
        json!({
            "steps": [{"members": 10, "span_s": [2.0, 23.0]}],
            "timeline": {"seconds": (1..=30).map(second).collect::<Vec<_>>()},
        })
    }

    fn classify(before: &Value, after: &Value, more_is_better: bool) -> Change {
        let sorted = |report| {
            let mut pieces = window_medians(report, 0, METRICS[0].extract);
            assert_eq!(pieces.len(), WINDOWS);
            median(&mut pieces);
            pieces
        };
        change(&sorted(before), &sorted(after), more_is_better)
    }

    #[test]
    fn a_difference_within_the_variation_of_the_runs_is_noise() {
        let wobbling = |more: f64| report(move |at| 1000.0 + more + f64::from(at % 8) * 50.0 + f64::from(at) * 10.0);
        assert_eq!(classify(&wobbling(0.0), &wobbling(30.0), true), Change::Noise);
        assert_eq!(classify(&wobbling(0.0), &wobbling(900.0), true), Change::Better);
        assert_eq!(classify(&wobbling(0.0), &wobbling(900.0), false), Change::Worse);
        assert_eq!(classify(&wobbling(900.0), &wobbling(0.0), true), Change::Worse);
        assert_eq!(classify(&wobbling(900.0), &wobbling(0.0), false), Change::Better);
    }

    #[test]
    fn only_the_time_of_the_step_counts() {
        let steady = report(|_| 1000.0);
        let noisy_outside = report(|at| if (4..=23).contains(&at) { 1000.0 } else { 9000.0 });
        assert_eq!(
            window_medians(&steady, 0, METRICS[0].extract),
            window_medians(&noisy_outside, 0, METRICS[0].extract)
        );
    }

    #[test]
    fn two_values_prove_nothing() {
        assert_eq!(change(&[1.0], &[2.0], true), Change::Noise);
    }

    #[test]
    fn different_load_parameters_are_reported() {
        let with = |rooms| json!({"parameters": {"rooms": rooms, "targets": [rooms]}});
        assert_eq!(different_parameters(&with(1), &with(1)), None);
        assert_eq!(different_parameters(&with(1), &with(2)).unwrap(), "rooms was 1 and is 2");
    }
}

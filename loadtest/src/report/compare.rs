//! `loadtest compare`: separates real changes between runs from noise.
//!
//! The values shown are those of the reports, or their median if there are several pairs. To judge a difference, each
//! measurement is split into a few time windows, each with its own median. A metric has changed if the medians of
//! all "before" runs and those of all "after" runs do not overlap. With five windows per side, that happens by chance
//! for less than one metric in a hundred. More pairs of runs add confidence, because two runs vary more than two
//! windows of one run.

use std::path::PathBuf;

use serde_json::Value;

use super::figures::{self, Figure};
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

/// Error counters that should be zero. A change in them is never treated as noise.
const FAULTS: [&str; 5] = ["lost", "duplicated", "reordered", "disconnects", "journey/failed"];

/// How a metric changed between the runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Better,
    Worse,
    Noise,
    /// There are too few samples to distinguish a change from noise.
    Unknown,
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
        for metric in &figures::ALL {
            passed &= print_metric(metric, &before, &after, step, args.fail_over);
        }
        for fault in FAULTS {
            let sum = |side: &[&Value]| {
                side.iter()
                    .filter_map(|report| step_at(report, step).pointer(&format!("/{fault}"))?.as_u64())
                    .sum::<u64>()
            };
            let (was, is) = (sum(&before), sum(&after));
            if was + is > 0 {
                println!("  {fault:<36} {was:>12} {is:>12}");
                passed &= args.fail_over.is_none() || is <= was;
            }
        }
    }
    Ok(passed)
}

fn print_metric(metric: &Figure, before: &[&Value], after: &[&Value], step: usize, fail_over: Option<f64>) -> bool {
    let reported = |side: &[&Value]| -> Vec<f64> {
        side.iter().filter_map(|report| metric.of_step(step_at(report, step))).collect()
    };
    let (Some(then), Some(now)) = (median(&mut reported(before)), median(&mut reported(after))) else { return true };
    let samples = |side: &[&Value]| {
        let windows: Vec<f64> = side.iter().flat_map(|report| window_medians(report, step, metric.of_second)).collect();
        // The timeline of a closed loop has no latencies, so each run is one sample.
        let mut samples = if windows.is_empty() { reported(side) } else { windows };
        samples.sort_by(f64::total_cmp);
        samples
    };
    let percent = (now - then) / then.abs().max(1e-9) * 100.0;
    let improved = (now > then) == metric.more_is_better;
    let change = match change(&samples(before), &samples(after), metric.more_is_better) {
        // The windows and the whole run disagree on the direction.
        Change::Better if !improved => Change::Noise,
        Change::Worse if improved => Change::Noise,
        change @ (Change::Better | Change::Worse | Change::Noise | Change::Unknown) => change,
    };
    let verdict = match change {
        Change::Better => "better",
        Change::Worse => "worse",
        Change::Noise => "noise",
        Change::Unknown => "too few samples",
    };
    let difference = if then == 0.0 && now != 0.0 { "-".to_owned() } else { format!("{percent:+.1} %") };
    let (then, now) = ((metric.show)(then), (metric.show)(now));
    println!("  {:<36} {then:>12} {now:>12} {difference:>10}  {verdict}", metric.name);
    change != Change::Worse || fail_over.is_none_or(|most| percent.abs() <= most)
}

/// Classifies two sorted lists of window medians. Overlapping ranges count as noise.
fn change(before: &[f64], after: &[f64], more_is_better: bool) -> Change {
    let (Some(least), Some(most)) = (before.first(), before.last()) else { return Change::Unknown };
    let (rose, fell) = (after.first() > Some(most), after.last() < Some(least));
    match (rose, fell) {
        // With fewer than three medians on one side, the ranges often fail to overlap by chance.
        _ if before.len().min(after.len()) < 3 => Change::Unknown,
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
    Some(f64::midpoint(*values.get(values.len().checked_sub(1)? / 2)?, values[values.len() / 2]))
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
    let (before, after) = (&before["parameters"], &after["parameters"]);
    // A report omits some parameters that have their default value.
    let mut names = before.as_object()?.keys().chain(after.as_object()?.keys()).map(String::as_str);
    let name = names.find(|name| !IRRELEVANT.contains(name) && before[name] != after[name])?;
    let show = |value: &Value| if value.is_null() { "not set".to_owned() } else { value.to_string() };
    Some(format!("{name} was {} and is {}", show(&before[name]), show(&after[name])))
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
            let mut pieces = window_medians(report, 0, figures::RATE.of_second);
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
            window_medians(&steady, 0, figures::RATE.of_second),
            window_medians(&noisy_outside, 0, figures::RATE.of_second)
        );
    }

    #[test]
    fn two_values_prove_nothing() {
        assert_eq!(change(&[1.0], &[2.0], true), Change::Unknown);
    }

    #[test]
    fn different_load_parameters_are_reported() {
        let with = |rooms| json!({"parameters": {"rooms": rooms, "targets": [rooms]}});
        assert_eq!(different_parameters(&with(1), &with(1)), None);
        assert_eq!(different_parameters(&with(1), &with(2)).unwrap(), "rooms was 1 and is 2");
        let with_tls = json!({"parameters": {"rooms": 1, "tls": true}});
        assert_eq!(different_parameters(&with(1), &with_tls).unwrap(), "tls was not set and is true");
    }
}

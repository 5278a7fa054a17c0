//! `loadtest find`: searches for the highest publish rate that meets all expectations, and names the bottleneck.
//!
//! Members connect once for the whole search. A failed rate is tried a second time before it counts, so that a
//! transient stall of the machine is not mistaken for the server's limit. Reported rates are measured, never
//! interpolated.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{Coordinator, RunError};
use crate::monitor::machine::machine;
use crate::results::outcome::{Found, Run};
use crate::results::step::Step;
use crate::scenario::expect::{Expectation, Metric};
use crate::scenario::plan::{Pace, Segment};
use crate::settings::Settings;
use crate::settings::args::RunArgs;
use crate::view::View;

/// The latency expectation that applies if the user gives none.
const SLO: &str = "deliver.p99<50ms";
/// The first rate to try if the scenario has no rate.
const START_RATE: f64 = 10.0;
/// The search gives up below this many messages per second.
const MIN_RATE: f64 = 0.1;
/// CPU utilization above which a core, or the whole machine, counts as saturated.
const SATURATED: f64 = 0.93;

/// Arguments of `find`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct FindArgs {
    #[command(flatten)]
    pub(crate) run: RunArgs,
    /// A condition to meet, as in --expect [deliver.p99<50ms]; no lost, duplicated or reordered messages is implied.
    #[arg(long, value_name = "EXPR")]
    pub(crate) slo: Vec<Expectation>,
    /// How long to try every rate.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = crate::util::input::duration)]
    pub(crate) each: Duration,
    /// Precision: stop when the lowest failing rate is within this factor of the highest passing rate.
    #[arg(long, value_name = "FACTOR", default_value_t = 1.1)]
    pub(crate) within: f64,
}

impl FindArgs {
    /// Returns the run arguments with the `--slo` expectations added.
    pub(crate) fn into_run(mut self) -> RunArgs {
        self.run.load.expect.append(&mut self.slo);
        let is_latency = |it: &Expectation| matches!(it.metric, Metric::Latency(..));
        if !self.run.load.expect.iter().any(is_latency) {
            self.run.load.expect.extend(SLO.parse::<Expectation>());
        }
        self.run
    }
}

/// Ramps up the members, then measures at different rates until the limit is bracketed.
pub(crate) async fn search(
    settings: &Settings,
    each: Duration,
    within: f64,
    interrupt: CancellationToken,
    tasks: &TaskTracker,
    view: &mut View,
) -> Result<(Run, Found), RunError> {
    let mut coordinator = Coordinator::start(settings, interrupt, tasks, view).await?;
    for segment in &settings.plan.segments {
        let Segment::Ramp { to, over } = segment else { break };
        coordinator.ramp(*to, *over).await?;
    }
    coordinator.require_members()?;
    let begin = match settings.pace {
        Pace::Open { per_second } if per_second > 0.0 => per_second,
        Pace::Open { .. } | Pace::Closed { .. } => START_RATE,
    };
    let mut search = Search::new(begin, within);
    let mut steps: Vec<Step> = Vec::new();
    while let Some(per_second) = search.next() {
        coordinator.await_reconnects().await?;
        let step = coordinator.measure(each, Pace::Open { per_second }).await?;
        if coordinator.is_interrupted() {
            break;
        }
        // A late generator can only increase the measured latency, so a step that passes despite one still counts.
        search.record(step.passes());
        steps.push(step);
        if coordinator.nothing_arrives() {
            break;
        }
    }
    let found = found(&search, &steps);
    Ok((coordinator.finish(steps).await, found))
}

/// State of the search: doubles or halves the rate until the limit is bracketed, then bisects.
#[derive(Debug)]
struct Search {
    rate: f64,
    within: f64,
    /// The highest rate that passed.
    good: Option<f64>,
    /// The lowest rate that failed.
    bad: Option<f64>,
    /// Whether the current rate has already failed once.
    failed_once: bool,
}

impl Search {
    fn new(begin: f64, within: f64) -> Search {
        Search { rate: begin, within: within.max(1.01), good: None, bad: None, failed_once: false }
    }

    /// The next rate to try, or `None` when the search is complete.
    fn next(&self) -> Option<f64> {
        let near = matches!((self.good, self.bad), (Some(good), Some(bad)) if bad / good <= self.within);
        (!near && self.rate >= MIN_RATE).then_some(self.rate)
    }

    /// Records the result of the current rate and selects the next rate.
    fn record(&mut self, passed: bool) {
        if !passed && !std::mem::replace(&mut self.failed_once, true) {
            return;
        }
        self.failed_once = false;
        *(if passed { &mut self.good } else { &mut self.bad }) = Some(self.rate);
        self.rate = match (self.good, self.bad) {
            (Some(good), Some(bad)) => (good * bad).sqrt(),
            (Some(good), None) => good * 2.0,
            (None, Some(bad)) => bad / 2.0,
            (None, None) => self.rate,
        };
    }
}

fn found(search: &Search, steps: &[Step]) -> Found {
    let at = |rate: Option<f64>| {
        let has = |step: &&Step| matches!(step.pace, Pace::Open { per_second } if Some(per_second) == rate);
        steps.iter().rev().find(has)
    };
    let (good, bad) = (at(search.good), at(search.bad));
    let failed = bad.into_iter().flat_map(|step| step.checks.iter().filter(|check| !check.passed)).map(|check| {
        let value = check.value.map_or_else(|| "not measured".to_owned(), |value| format!("{value:.1}"));
        format!("{} ({value})", check.expectation)
    });
    Found {
        rate: search.good,
        deliveries_per_second: good.map_or(0.0, |step| step.deliveries_per_second),
        failed_at: search.bad,
        failed: failed.collect(),
        limit: bad
            .map_or_else(|| "nothing: the search was interrupted".to_owned(), |step| limit(step, machine().cores)),
    }
}

/// Describes the likely bottleneck of a failed measurement.
fn limit(step: &Step, cores: usize) -> String {
    let generator: f64 = step.generator.cores.iter().sum();
    let server = step.server.map_or(0.0, |server| server.cores);
    // If the server refused messages, it is the bottleneck even if the load generator also sent late.
    if let Some((code, times)) = step.refusals.iter().max_by_key(|(_, times)| **times) {
        return format!("the server, which refused {times} messages with `{code}`");
    }
    if let Some(reason) = step.generator.invalid.first() {
        return format!("the generator and not the server: {reason}; raise --procs or use another machine");
    }
    if server + generator >= SATURATED * cores as f64 {
        return format!("this machine's {cores} cores: the server used {server:.2}, the generator {generator:.2}");
    }
    match step.server {
        Some(_) if (SATURATED..=1.1).contains(&server) => "one core, which is all that the server used".to_owned(),
        Some(_) => format!("no monitored resource: the server used {server:.2} of {cores} cores"),
        None => "unknown: pass --admin or --server-pid to monitor the server".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches against a simulated server that passes up to `limit`. Returns the final state and the number of tries.
    fn search(begin: f64, limit: f64, hiccup: Option<usize>) -> (Search, usize) {
        let (mut search, mut tries) = (Search::new(begin, 1.1), 0);
        while let Some(rate) = search.next() {
            search.record(rate <= limit && hiccup != Some(tries));
            tries += 1;
        }
        (search, tries)
    }

    #[test]
    fn the_limit_is_found_from_below_and_from_above() {
        for (begin, limit) in [(10.0, 1234.0), (5000.0, 1234.0), (10.0, 11.0), (10.0, 10.0)] {
            let (search, tries) = search(begin, limit, None);
            let (good, bad) = (search.good.unwrap(), search.bad.unwrap());
            assert!(good <= limit && limit < bad && bad / good <= 1.1, "{good}..{bad} for {limit}");
            assert!(tries < 30, "{tries} tries");
        }
    }

    #[test]
    fn a_single_transient_failure_is_retried() {
        assert!(search(10.0, 1234.0, Some(2)).0.good.unwrap() > 1100.0);
    }

    #[test]
    fn the_search_ends_if_no_rate_passes() {
        let (search, tries) = search(10.0, 0.0, None);
        assert_eq!(search.good, None);
        assert!(tries < 20, "{tries} tries");
    }
}

//! `loadtest find`: searches for the highest publish rate that meets all expectations, and names the bottleneck.
//!
//! For a journey it searches for the largest number of users, in whole groups. Otherwise members connect once.
//!
//! A failed rate is tried a second time before it counts, so that a
//! transient stall of the machine is not mistaken for the server's limit. Reported rates are measured, never
//! interpolated.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{Coordinator, RunError};
use crate::monitor::machine::machine;
use crate::results::outcome::{Found, FoundUsers, Run};
use crate::results::step::Step;
use crate::scenario::Load;
use crate::scenario::expect::{Expectation, Metric};
use crate::scenario::plan::{Pace, Segment};
use crate::settings::args::RunArgs;
use crate::settings::{Settings, UsageError};
use crate::view::View;

/// The bound on the latency that applies if the user gives none.
const SLO: &str = "p99<50ms";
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
    /// How long to try every rate, or every number of users.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = crate::util::input::duration)]
    pub(crate) each: Duration,
    /// Precision: stop when the lowest failing rate is within this factor of the highest passing rate.
    #[arg(long, value_name = "FACTOR", default_value_t = 1.1)]
    pub(crate) within: f64,
}

impl FindArgs {
    /// Returns the settings with the `--slo` expectations added.
    pub(crate) fn check(mut self, open_files: u64) -> Result<Settings, UsageError> {
        self.run.load.expect.append(&mut self.slo);
        let has_latency = |all: &[Expectation]| all.iter().any(|it| matches!(it.metric, Metric::Latency(..)));
        let objective = |series: &str| format!("{series}.{SLO}").parse::<Expectation>();
        if !has_latency(&self.run.load.expect) && Load::read(&self.run.scenario)?.journey.is_none() {
            self.run.load.expect.extend(objective("deliver"));
        }
        let mut settings = self.run.check(open_files)?;
        if let Some(journey) = settings.journey.as_ref().filter(|_| !has_latency(&settings.expectations)) {
            // Without probes, the last step that has a reply is measured.
            let last = journey.compiled.steps.iter().rev().find_map(|step| step.action.series());
            let series = last.filter(|_| journey.compiled.lanes.is_empty()).unwrap_or("deliver");
            settings.expectations.extend(objective(series));
        }
        Ok(settings)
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
    if let Some(journey) = &settings.journey {
        return search_users(coordinator, journey.group, each, within).await;
    }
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
    let at = |rate: Option<f64>| steps.iter().rev().find(|step| rate_of(step) == rate);
    let found = found(at(search.good), at(search.bad));
    Ok((coordinator.finish(steps).await, found))
}

/// Measures different numbers of a journey's users. They arrive at the speed of the plan's first ramp.
async fn search_users(
    mut coordinator: Coordinator<'_>,
    group: u32,
    each: Duration,
    within: f64,
) -> Result<(Run, Found), RunError> {
    let settings = coordinator.settings;
    let (first, interval) = match settings.plan.segments.first() {
        Some(Segment::Ramp { to, over }) if *to > 0 => (*to, *over / *to),
        _ => (group, Duration::ZERO),
    };
    #[expect(clippy::cast_possible_truncation, reason = "the search yields whole numbers up to the capacity")]
    let users_of = |groups: f64| groups as u32 * group;
    let mut search = Search::of_whole_numbers(first.div_ceil(group), settings.capacity / group, within);
    let mut steps: Vec<Step> = Vec::new();
    while let Some(users) = search.next().map(users_of) {
        // After a failure all users start anew, because some may have given up.
        if steps.last().is_some_and(|step| !step.passes()) {
            coordinator.ramp(0, interval * coordinator.ramp.to).await?;
        } else {
            coordinator.await_reconnects().await?;
        }
        if !coordinator.is_interrupted() {
            coordinator.ramp(users, interval * users.abs_diff(coordinator.ramp.to)).await?;
        }
        if coordinator.is_interrupted() {
            break;
        }
        if steps.is_empty() {
            coordinator.require_members()?;
        }
        let step = coordinator.measure(each, settings.pace).await?;
        if coordinator.is_interrupted() {
            break;
        }
        search.record(step.passes());
        steps.push(step);
    }
    let users = FoundUsers { passed: search.good.map(users_of), failed: search.bad.map(users_of) };
    let at = |users: Option<u32>| steps.iter().rev().find(|step| Some(step.members) == users);
    let mut found = Found { users: Some(users), ..found(at(users.passed), at(users.failed)) };
    if users.failed.is_none() && !coordinator.is_interrupted() {
        found.limit = "the generator's open files or local ports; add --procs or --source-ips".to_owned();
    }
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
    /// The largest value, if the search is for a whole number instead of a rate.
    whole_max: Option<f64>,
}

impl Search {
    fn new(begin: f64, within: f64) -> Search {
        Search { rate: begin, within: within.max(1.01), good: None, bad: None, failed_once: false, whole_max: None }
    }

    /// A search among the numbers from 1 to `max`.
    fn of_whole_numbers(begin: u32, max: u32, within: f64) -> Search {
        Search { whole_max: Some(max.into()), ..Search::new(begin.min(max).into(), within) }
    }

    /// The next rate to try, or `None` when the search is complete.
    fn next(&self) -> Option<f64> {
        let near = matches!((self.good, self.bad), (Some(good), Some(bad)) if bad / good <= self.within);
        let is_known = [self.good, self.bad].contains(&Some(self.rate));
        (!near && !is_known && self.rate >= MIN_RATE).then_some(self.rate)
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
        if let Some(max) = self.whole_max {
            self.rate = self.rate.round().min(max);
        }
    }
}

fn rate_of(step: &Step) -> Option<f64> {
    if let Pace::Open { per_second } = step.pace { Some(per_second) } else { None }
}

/// The result for the highest measurement that passed and the lowest that failed.
fn found(good: Option<&Step>, bad: Option<&Step>) -> Found {
    let failed = bad.into_iter().flat_map(|step| step.checks.iter().filter(|check| !check.passed)).map(|check| {
        let value = check.value.map_or_else(|| "not measured".to_owned(), |value| format!("{value:.1}"));
        format!("{} ({value})", check.expectation)
    });
    Found {
        users: None,
        rate: good.and_then(rate_of),
        deliveries_per_second: good.map_or(0.0, |step| step.deliveries_per_second),
        failed_at: bad.and_then(rate_of),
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
    fn a_search_for_a_whole_number_ends_at_neighbours_or_at_a_bound() {
        for (limit, expected) in [(0.0, (None, Some(1.0))), (5.0, (Some(5.0), Some(6.0))), (99.0, (Some(20.0), None))] {
            let mut search = Search::of_whole_numbers(3, 20, 1.0);
            while let Some(number) = search.next() {
                search.record(number <= limit);
            }
            assert_eq!((search.good, search.bad), expected);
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

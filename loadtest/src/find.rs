//! `loadtest find`: the highest rate at which everything expected holds, and what stands in the way of more.
//!
//! Invariants: members connect once and stay; a rate that failed is tried again before it counts, because one hiccup of a
//! machine is no limit of a server; what is reported was measured and not interpolated.

use std::fmt;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::args::RunArgs;
use crate::coordinator::{Coordinator, Run, RunError};
use crate::expect::{Expectation, Figure};
use crate::plan::Segment;
use crate::report::{count, machine};
use crate::settings::Settings;
use crate::step::Step;
use crate::view::View;
use crate::wire::Pace;

/// Expected when nobody says what is: it still feels immediate.
const SLO: &str = "deliver.p99<50ms";
/// The search begins here when the scenario has no rate.
const BEGIN: f64 = 10.0;
/// Below this many messages a second there is nothing to find.
const LEAST: f64 = 0.1;
/// Of all cores of the machine, or of one: more than this is all of it.
const FULL: f64 = 0.93;

/// Everything `find` can be told.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct FindArgs {
    #[command(flatten)]
    pub(crate) run: RunArgs,
    /// What must hold, as in --expect [deliver.p99<50ms]; nothing lost, repeated or out of order goes without saying.
    #[arg(long, value_name = "EXPR")]
    pub(crate) slo: Vec<Expectation>,
    /// How long to try every rate.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = crate::input::duration)]
    pub(crate) each: Duration,
    /// How near to come, as a factor between a rate that holds and one that does not.
    #[arg(long, value_name = "FACTOR", default_value_t = 1.1)]
    pub(crate) within: f64,
}

/// What was found.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub(crate) struct Found {
    /// Messages a second at which everything held; absent when no rate did.
    pub(crate) rate: Option<f64>,
    /// What reached members then, per second.
    pub(crate) deliveries_per_second: f64,
    /// The lowest rate at which it did not; absent when the search was interrupted before.
    pub(crate) failed_at: Option<f64>,
    /// What failed there.
    pub(crate) failed: Vec<String>,
    /// What was used up there.
    pub(crate) limit: String,
}

impl FindArgs {
    /// The run that the search is made of.
    pub(crate) fn into_run(mut self) -> RunArgs {
        self.run.load.expect.append(&mut self.slo);
        let asks_time = |it: &Expectation| matches!(it.figure, Figure::Latency(..));
        if !self.run.load.expect.iter().any(asks_time) {
            self.run.load.expect.extend(SLO.parse::<Expectation>());
        }
        self.run
    }
}

/// Searches.
///
/// # Errors
/// As of a run.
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
    coordinator.demand_somebody()?;
    let begin = match settings.pace {
        Pace::Open { per_second } if per_second > 0.0 => per_second,
        Pace::Open { .. } | Pace::Closed { .. } => BEGIN,
    };
    let mut search = Search::new(begin, within);
    let mut steps: Vec<Step> = Vec::new();
    while let Some(per_second) = search.next() {
        coordinator.regather().await?;
        let step = coordinator.measure(each, Pace::Open { per_second }).await?;
        if coordinator.is_interrupted() {
            break;
        }
        // Latency counts from the schedule: what holds although the generator was late, holds.
        search.handle(step.passes());
        steps.push(step);
    }
    let found = found(&search, &steps);
    Ok((coordinator.finish(steps).await, found))
}

/// Which rate to try next, as a value.
#[derive(Debug)]
struct Search {
    now: f64,
    within: f64,
    /// The highest rate that held.
    good: Option<f64>,
    /// The lowest rate that did not.
    bad: Option<f64>,
    /// `now` failed once.
    doubted: bool,
}

impl Search {
    fn new(begin: f64, within: f64) -> Search {
        Search { now: begin, within: within.max(1.01), good: None, bad: None, doubted: false }
    }

    /// The rate to try; nothing when it is found.
    fn next(&self) -> Option<f64> {
        let near = matches!((self.good, self.bad), (Some(good), Some(bad)) if bad / good <= self.within);
        (!near && self.now >= LEAST).then_some(self.now)
    }

    /// The rate held, or did not.
    fn handle(&mut self, held: bool) {
        if !held && !std::mem::replace(&mut self.doubted, true) {
            return;
        }
        self.doubted = false;
        *(if held { &mut self.good } else { &mut self.bad }) = Some(self.now);
        self.now = match (self.good, self.bad) {
            (Some(good), Some(bad)) => (good * bad).sqrt(),
            (Some(good), None) => good * 2.0,
            (None, Some(bad)) => bad / 2.0,
            (None, None) => self.now,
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

/// What was used up in a step that failed, as far as it can be seen from here.
fn limit(step: &Step, cores: usize) -> String {
    let generator: f64 = step.generator.cores.iter().sum();
    let server = step.server.map_or(0.0, |server| server.cores);
    // A refusal is the server's own word, whoever was late.
    if let Some((code, times)) = step.refusals.iter().max_by_key(|(_, times)| **times) {
        return format!("the server, which refused {times} messages with `{code}`");
    }
    if let Some(reason) = step.generator.invalid.first() {
        return format!("the generator and not the server: {reason}; give it more --procs or another machine");
    }
    if server + generator >= FULL * cores as f64 {
        return format!("this machine's {cores} cores: the server used {server:.2}, the generator {generator:.2}");
    }
    match step.server {
        Some(_) if (FULL..=1.1).contains(&server) => "one core, which is all that the server used".to_owned(),
        Some(_) => format!("nothing that is watched: the server used {server:.2} of {cores} cores"),
        None => "unknown: name the server's --admin or --server-pid to see what it uses".to_owned(),
    }
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rate = |rate: f64| if rate < 100.0 { format!("{rate:.1}") } else { count(rate) };
        match self.rate {
            Some(good) => {
                write!(
                    f,
                    "FOUND: {} messages/s hold ({} deliveries/s)",
                    rate(good),
                    count(self.deliveries_per_second)
                )?;
            }
            None => write!(f, "FOUND NOTHING: no rate holds")?,
        }
        if let Some(bad) = self.failed_at {
            write!(f, "; {} do not", rate(bad))?;
        }
        if !self.failed.is_empty() {
            write!(f, ": {}", self.failed.join(", "))?;
        }
        write!(f, ". Limited by {}", self.limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a search finds for a server that holds up to `limit`, and how many rates it tried.
    fn search(begin: f64, limit: f64, hiccup: Option<usize>) -> (Search, usize) {
        let (mut search, mut tries) = (Search::new(begin, 1.1), 0);
        while let Some(rate) = search.next() {
            search.handle(rate <= limit && hiccup != Some(tries));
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
    fn one_hiccup_is_no_limit() {
        assert!(search(10.0, 1234.0, Some(2)).0.good.unwrap() > 1100.0);
    }

    #[test]
    fn a_server_that_holds_nothing_ends_the_search() {
        let (search, tries) = search(10.0, 0.0, None);
        assert_eq!(search.good, None);
        assert!(tries < 20, "{tries} tries");
    }
}

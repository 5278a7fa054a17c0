//! The outcome of a whole run or rate search, and its verdict.

use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;

use super::step::Step;
use super::timeline::Timeline;
use crate::monitor::server::Metrics;
use crate::util::format::count;

/// The results of a run.
#[derive(Debug)]
pub(crate) struct Run {
    /// The measurements in order; fewer than planned if a step failed or the run was interrupted.
    pub(crate) steps: Vec<Step>,
    /// Whether the user interrupted the run.
    pub(crate) interrupted: bool,
    /// Server counters over the whole run.
    pub(crate) metrics: Metrics,
    /// The measurements of each second of the run.
    pub(crate) timeline: Timeline,
}

/// The result of a rate search.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub(crate) struct Found {
    /// The highest passing rate, in messages per second; null if no rate passed.
    pub(crate) rate: Option<f64>,
    /// Deliveries per second at the highest passing rate.
    pub(crate) deliveries_per_second: f64,
    /// The lowest failing rate; null if the search was interrupted before a rate failed.
    pub(crate) failed_at: Option<f64>,
    /// The expectations that failed at the lowest failing rate.
    pub(crate) failed: Vec<String>,
    /// The bottleneck at the lowest failing rate.
    pub(crate) limit: String,
    /// The result for a journey, whose search varies the users. The rates are then those of their probes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) users: Option<FoundUsers>,
}

/// The numbers of users between which the limit lies.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
pub(crate) struct FoundUsers {
    /// The largest number that passed; null if none did.
    pub(crate) passed: Option<u32>,
    /// The smallest number that failed; null if none did.
    pub(crate) failed: Option<u32>,
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rate = |rate: f64| if rate < 100.0 { format!("{rate:.1}") } else { count(rate) };
        let deliveries = count(self.deliveries_per_second);
        let users = |users: u32| count(users.into());
        let (good, bad, unit, varied) = match self.users {
            Some(found) => (found.passed.map(users), found.failed.map(users), "users", "number of users"),
            None => (self.rate.map(rate), self.failed_at.map(rate), "messages/s", "rate"),
        };
        match good {
            Some(good) => write!(f, "FOUND: passes at {good} {unit} ({deliveries} deliveries/s)")?,
            None => write!(f, "FOUND NOTHING: no {varied} passes")?,
        }
        if let Some(bad) = bad {
            write!(f, "; fails at {bad}")?;
        }
        if !self.failed.is_empty() {
            write!(f, ": {}", self.failed.join(", "))?;
        }
        write!(f, ". Limited by {}", self.limit)
    }
}

/// The outcome of a run. Each has its own exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    /// All expectations were met.
    Pass,
    /// An expectation failed.
    Fail,
    /// The generator was late or saturated, so the results understate the server.
    Invalid,
    /// The user stopped the run.
    Interrupted,
}

impl Verdict {
    /// Determines the verdict. Correctness failures always count; timing failures count only if the generator kept up.
    pub(crate) fn of(run: &Run, found: Option<&Found>) -> Verdict {
        // A search includes failing rates by design. It passes if any rate passed.
        if let Some(found) = found {
            return match found.rate {
                _ if run.interrupted => Verdict::Interrupted,
                Some(_) => Verdict::Pass,
                None => Verdict::Fail,
            };
        }
        let failed = run.steps.iter().flat_map(|step| &step.checks).filter(|check| !check.passed);
        let (about_time, wrong): (Vec<_>, Vec<_>) = failed.partition(|check| check.about_time);
        let invalid = run.steps.iter().any(|step| !step.generator.invalid.is_empty());
        if run.interrupted {
            Verdict::Interrupted
        } else if !wrong.is_empty() {
            Verdict::Fail
        } else if invalid {
            Verdict::Invalid
        } else if !about_time.is_empty() {
            Verdict::Fail
        } else {
            Verdict::Pass
        }
    }

    /// The process exit code for this verdict.
    pub(crate) fn code(self) -> u8 {
        match self {
            Verdict::Pass => 0,
            Verdict::Fail => 99,
            Verdict::Invalid => 98,
            Verdict::Interrupted => 130,
        }
    }
}

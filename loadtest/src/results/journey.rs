//! The times and failures of a journey's steps, merged over all workers.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;

use crate::scenario::journey::{Action, Journey};
use crate::util::stats::{Latency, Summary, sum_counts};
use crate::worker::messages::ReceiveResult;

/// The results of a journey in one measurement and the ramp before it.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct JourneyFigures {
    /// How often a user reached the end of the journey before the measurement ended.
    pub(crate) finished: u64,
    /// The failures of all steps.
    pub(crate) failed: u64,
    /// The steps in the order of the file, without `think` and `repeat`.
    pub(crate) steps: Vec<JourneyStep>,
}

/// The results of one step of a journey.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct JourneyStep {
    /// The step's line in the scenario file.
    pub(crate) line: usize,
    pub(crate) name: String,
    /// How often the step succeeded.
    pub(crate) done: u64,
    pub(crate) failed: u64,
    /// The failures by reason.
    pub(crate) failures: BTreeMap<String, u64>,
    /// The time until the step succeeded. An `emit` without an ack has none.
    pub(crate) latency: Summary,
}

impl JourneyFigures {
    /// Merges the workers' results, and adds the times of the requests, acks and waits to `series`.
    pub(super) fn new(
        journey: &Journey,
        settled: &[&ReceiveResult],
        series: &mut BTreeMap<&'static str, Latency>,
    ) -> JourneyFigures {
        let mut steps = Vec::new();
        for (position, step) in journey.steps.iter().enumerate() {
            if step.action.is_loop() || matches!(step.action, Action::Think(_)) {
                continue;
            }
            let results = || settled.iter().filter_map(|one| one.journey.steps.get(&position));
            let mut latency = Latency::default();
            results().for_each(|result| latency.merge(&result.latency));
            // The ramp and the reconnects have recorded the handshakes already.
            if let Some(name) = step.action.series().filter(|_| position != journey.connect) {
                series.entry(name).or_default().merge(&latency);
            }
            let failures = sum_counts(results().map(|result| &result.failures));
            steps.push(JourneyStep {
                line: step.line,
                name: step.label.clone(),
                done: results().map(|result| result.done).sum(),
                failed: failures.values().sum(),
                failures,
                latency: latency.summary(),
            });
        }
        let finished = settled.iter().map(|one| one.journey.finished).sum();
        JourneyFigures { finished, failed: steps.iter().map(|step| step.failed).sum(), steps }
    }
}

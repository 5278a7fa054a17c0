//! Explains what went wrong in a measurement, and what the user can do about it.

use crate::client::advice::{self, PUBLISH_REFUSED};
use crate::results::step::Step;
use crate::scenario::expect::{Counter, Metric};
use crate::scenario::plan::Pace;
use crate::settings::Settings;

/// The defaults of Starling's `limits.messages_per_second` and `limits.bytes_per_second`.
const CONNECTION_LIMITS: (f64, f64) = (500.0, 1e6);

/// One sentence for each failure of `step` that has a known cause.
pub(super) fn causes(settings: &Settings, step: &Step) -> Vec<String> {
    let refusals = step.refusals.keys().map(|code| format!("{PUBLISH_REFUSED}{code}"));
    let failures = step.connect_failures.keys().chain(step.disconnect_reasons.keys()).cloned().chain(refusals);
    let mut causes: Vec<String> = failures.filter_map(|failure| advice::explain(&failure)).collect();
    if causes.is_empty() && step.sent > 0 && step.delivered == 0 && step.lost + step.unanswered > 0 {
        causes.push(settings.dialect.undelivered_error());
    }
    if settings.journey.is_some() && step.delivered > 0 && step.lost == step.sent {
        causes.push(
            "each probe is missing once; if its sender gets no copy, set `to` to \"others\" or \"all-others\""
                .to_owned(),
        );
    }
    let mut steps = step.journey.iter().filter(|journey| journey.failed == 0).flat_map(|journey| &journey.steps);
    // Without a ramp before it, a measurement has no arrivals.
    if let Some(unused) = steps.find(|it| it.done == 0).filter(|_| step.ramp.is_some()) {
        causes.push(format!("no user completed line {} before the hold ended; raise --duration", unused.line));
    }
    causes.extend(rate_limit(settings, step));
    causes
}

/// One sentence for each irregularity of `step` that no expectation checks.
pub(super) fn warnings(settings: &Settings, step: &Step) -> Vec<String> {
    let is_unchecked = |counter| settings.expectations.iter().all(|it| it.metric != Metric::Count(counter));
    let mut warnings = Vec::new();
    if step.foreign > 0 && is_unchecked(Counter::Foreign) {
        let advice = if settings.journey.is_some() { "if all users get a probe, add `to = \"all\"`; " } else { "" };
        warnings.push(format!(
            "{} foreign deliveries were not owed to their receivers, and are not measured; {advice}--expect \
             'foreign==0' fails such a run",
            step.foreign
        ));
    }
    if step.reordered > 0 && is_unchecked(Counter::Reordered) {
        warnings.push(format!(
            "{} deliveries arrived after a later message of their sender; --expect 'reordered==0' fails such a run",
            step.reordered
        ));
    }
    warnings
}

/// A node delays a connection's messages beyond its limits without refusing them, so only the timing shows it: the
/// publishers wanted more than the default limit, and were acked at about that rate or less.
fn rate_limit(settings: &Settings, step: &Step) -> Option<String> {
    let (messages, bytes) = CONNECTION_LIMITS;
    let (limit, key) = match bytes / settings.payload as f64 {
        by_size if by_size < messages => (by_size, "limits.bytes_per_second"),
        _ => (messages, "limits.messages_per_second"),
    };
    let publishers = f64::from(step.publishers);
    let delay_ms = step.latency.publish.max_ms - step.generator.slip.max_ms;
    let is_throttled = match step.pace {
        Pace::Open { per_second } => per_second / publishers > limit && delay_ms > 250.0,
        // The limit permits a burst of two seconds' worth.
        Pace::Closed { .. } => (0.9..1.1).contains(&(step.accepted as f64 / publishers / (step.seconds + 2.0) / limit)),
    };
    (is_throttled && settings.dialect.is_starling()).then(|| {
        format!(
            "a node with the default `{key}` delays each publisher to {limit:.0} of these messages a second; if this \
             one has that limit, use more --publishers or raise it for the test"
        )
    })
}

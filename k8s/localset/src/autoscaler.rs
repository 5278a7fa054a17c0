//! The HorizontalPodAutoscaler algorithm: computes the replica count from a metric.
//!
//! Invariants: it uses the documented formula, `ceil(pods × average / target)`, with its tolerance; a change applies
//! only if it was recommended throughout the stabilization window, and is limited by the most permissive policy; it
//! reads no clock and does no I/O.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::api::{AutoscalerSpec, Policy, PolicyKind, Rules};

/// A ratio within this distance of 1 causes no scaling.
const TOLERANCE: f64 = 0.1;
/// The API's defaults for fields that `behavior` omits.
const DOWN_WINDOW: Duration = Duration::from_secs(300);
const DOWN: [Policy; 1] = [Policy { kind: PolicyKind::Percent, value: 100, period_seconds: 15 }];
const UP: [Policy; 2] = [
    Policy { kind: PolicyKind::Percent, value: 100, period_seconds: 15 },
    Policy { kind: PolicyKind::Pods, value: 4, period_seconds: 15 },
];

/// The recent recommendations and scaling changes.
#[derive(Debug, Default)]
pub(crate) struct History {
    recommendations: VecDeque<(Instant, u32)>,
    changes: VecDeque<(Instant, i64)>,
}

/// The replica count that the formula recommends. `values` has one value for each pod that replied.
pub(crate) fn recommend(replicas: u32, values: &[f64], target: f64) -> u32 {
    if values.is_empty() || target <= 0.0 {
        return replicas;
    }
    let answered = f64::from(u32::try_from(values.len()).unwrap_or(u32::MAX));
    let ratio = values.iter().sum::<f64>() / answered / target;
    if (ratio - 1.0).abs() <= TOLERANCE {
        return replicas;
    }
    // Missing pods dampen the change: they count as at the target when scaling down, and as idle when scaling up.
    let missing = (f64::from(replicas) - answered).max(0.0);
    let sum = values.iter().sum::<f64>() / target + if ratio < 1.0 { missing } else { 0.0 };
    let recommended = round_up(sum);
    if (recommended > replicas) == (ratio > 1.0) { recommended } else { replicas }
}

/// Rounds up, but ignores floating-point error just above an integer.
fn round_up(number: f64) -> u32 {
    let up = (number - 1e-9).ceil().clamp(0.0, f64::from(u32::MAX));
    #[expect(clippy::cast_possible_truncation, reason = "clamped above")]
    let rounded = up as u32;
    rounded
}

impl History {
    /// Records a recommendation and returns the new replica count.
    pub(crate) fn decide(&mut self, spec: &AutoscalerSpec, replicas: u32, recommended: u32, now: Instant) -> u32 {
        let (up, down) = (spec.behavior.scale_up.as_ref(), spec.behavior.scale_down.as_ref());
        let (up_window, down_window) = (window(up, Duration::ZERO), window(down, DOWN_WINDOW));
        self.recommendations.push_back((now, recommended));
        let longest = up_window.max(down_window);
        self.recommendations.retain(|(at, _)| now.saturating_duration_since(*at) <= longest);
        let within = |window: Duration| {
            self.recommendations
                .iter()
                .filter(move |(at, _)| now.saturating_duration_since(*at) <= window)
                .map(|(_, recommended)| *recommended)
        };
        // Scale up to the lowest recommendation in the window, or down to the highest.
        let least = within(up_window).min().unwrap_or(recommended);
        let most = within(down_window).max().unwrap_or(recommended);
        let stable = if replicas < least { least } else { replicas.min(most) };
        let bounded = stable.clamp(spec.min_replicas, spec.max_replicas);
        let policies = |rules: Option<&Rules>, default: &[Policy]| match rules.map(|rules| rules.policies.as_slice()) {
            None | Some([]) => default.to_vec(),
            Some(own) => own.to_vec(),
        };
        let chosen = if bounded > replicas {
            let limits = policies(up, &UP).into_iter().map(|policy| self.limit(policy, replicas, true, now));
            bounded.min(limits.max().unwrap_or(bounded))
        } else {
            let limits = policies(down, &DOWN).into_iter().map(|policy| self.limit(policy, replicas, false, now));
            bounded.max(limits.min().unwrap_or(bounded))
        };
        if chosen != replicas {
            self.changes.push_back((now, i64::from(chosen) - i64::from(replicas)));
        }
        chosen
    }

    /// The replica count up or down to which a policy allows scaling, given the changes within its period.
    fn limit(&self, policy: Policy, replicas: u32, up: bool, now: Instant) -> u32 {
        let period = Duration::from_secs(policy.period_seconds);
        let recent = self
            .changes
            .iter()
            .filter(|(at, change)| now.saturating_duration_since(*at) < period && (*change > 0) == up);
        let before = i64::from(replicas) - recent.map(|(_, change)| change).sum::<i64>();
        let step = match policy.kind {
            PolicyKind::Pods => f64::from(policy.value),
            PolicyKind::Percent => before as f64 * f64::from(policy.value) / 100.0,
        };
        let limit = if up { before as f64 + step } else { before as f64 - step };
        round_up(limit)
    }
}

fn window(rules: Option<&Rules>, default: Duration) -> Duration {
    rules.and_then(|rules| rules.stabilization_window_seconds).map_or(default, Duration::from_secs)
}

/// The sum of all series of a metric in a Prometheus exposition.
pub(crate) fn sum(exposition: &str, metric: &str) -> f64 {
    let value = |line: &str| {
        let rest = line.strip_prefix(metric)?;
        let rest = if rest.starts_with('{') { rest.rsplit_once('}')?.1 } else { rest };
        rest.strip_prefix(' ')?.split(' ').next()?.parse::<f64>().ok()
    };
    exposition.lines().filter_map(value).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn spec() -> AutoscalerSpec {
        let pods = json!({"metric": {"name": "starling_connections"}, "target": {"averageValue": "100"}});
        serde_json::from_value(json!({
            "scaleTargetRef": {}, "minReplicas": 3, "maxReplicas": 10, "metrics": [{"type": "Pods", "pods": pods}],
            "behavior": {
                "scaleUp": {"stabilizationWindowSeconds": 30, "policies": [{"type": "Percent", "value": 100, "periodSeconds": 60}]},
                "scaleDown": {"stabilizationWindowSeconds": 600, "policies": [{"type": "Pods", "value": 1, "periodSeconds": 300}]},
            },
        }))
        .unwrap()
    }

    #[test]
    fn the_formula_of_the_documentation_holds_with_its_tolerance() {
        assert_eq!(recommend(3, &[200.0, 200.0, 200.0], 100.0), 6);
        assert_eq!(recommend(3, &[108.0, 109.0, 110.0], 100.0), 3);
        assert_eq!(recommend(3, &[112.0, 112.0, 112.0], 100.0), 4);
        assert_eq!(recommend(4, &[50.0; 4], 100.0), 2);
        // One of four pods is missing: it counts as at the target when scaling down, and as idle when scaling up.
        assert_eq!(recommend(4, &[50.0; 3], 100.0), 3);
        assert_eq!(recommend(4, &[200.0; 3], 100.0), 6);
        assert_eq!(recommend(4, &[], 100.0), 4);
    }

    #[test]
    fn a_spike_is_ignored_and_changes_follow_the_policies() {
        let (spec, mut history, begin) = (spec(), History::default(), Instant::now());
        let at = |seconds: u64| begin + Duration::from_secs(seconds);
        assert_eq!(history.decide(&spec, 3, 3, at(0)), 3);
        assert_eq!(history.decide(&spec, 3, 9, at(15)), 3, "recommended for less than the window");
        assert_eq!(history.decide(&spec, 3, 9, at(46)), 6, "the count may double each minute");
        assert_eq!(history.decide(&spec, 6, 9, at(61)), 6);
        assert_eq!(history.decide(&spec, 6, 9, at(107)), 9);
        assert_eq!(history.decide(&spec, 9, 1, at(200)), 9, "nine were recommended within the last ten minutes");
        assert_eq!(history.decide(&spec, 9, 1, at(801)), 8, "one pod in five minutes");
        assert_eq!(history.decide(&spec, 8, 1, at(900)), 8);
        assert_eq!(history.decide(&spec, 8, 1, at(1102)), 7);
    }

    #[test]
    fn series_of_a_metric_are_added_up() {
        let text = "# TYPE c gauge\nc{transport=\"a b}\"} 3\nc{transport=\"polling\"} 4\nc_total 100\nd 1\n";
        assert!((sum(text, "c") - 7.0).abs() < 1e-9);
    }
}

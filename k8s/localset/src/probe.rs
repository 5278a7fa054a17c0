//! Runs a container's startup, readiness and liveness probes.
//!
//! Invariants: a state changes only after the manifest's threshold of consecutive results; the readiness and liveness
//! probes start only after the startup probe has passed.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};

use crate::api::Probe;
use crate::http;
use crate::objects::Revision;

/// The state of one probe, and the count of consecutive results that contradict it.
#[derive(Debug)]
pub(crate) struct ProbeState {
    good: bool,
    against: u32,
    failures_max: u32,
    successes_min: u32,
}

impl ProbeState {
    /// Creates a probe state that starts as `good`.
    fn new(probe: &Probe, good: bool) -> ProbeState {
        ProbeState { good, against: 0, failures_max: probe.failure_threshold, successes_min: probe.success_threshold }
    }

    /// Records a result. Returns the new state if it changed.
    fn handle(&mut self, passed: bool) -> Option<bool> {
        if passed == self.good {
            self.against = 0;
            return None;
        }
        self.against += 1;
        let enough = if passed { self.successes_min } else { self.failures_max };
        if self.against < enough {
            return None;
        }
        (self.good, self.against) = (passed, 0);
        Some(passed)
    }
}

/// The probes of one container.
pub(crate) struct Probes<'a> {
    pub(crate) revision: &'a Revision,
    pub(crate) address: Ipv4Addr,
}

impl Probes<'_> {
    /// Probes until the container must be restarted, and returns the reason. Calls `ready` on each change of readiness.
    pub(crate) async fn watch(&self, ready: impl Fn(bool)) -> String {
        let container = self.revision.container();
        if let Some(probe) = &container.startup_probe {
            // The startup probe ends at its first success, or when the failure threshold is reached.
            let mut failures = ProbeState::new(probe, true);
            let started = self.poll(probe, |passed| if passed { Some(true) } else { failures.handle(false) }).await;
            if !started {
                return format!("the startup probe failed {} times", probe.failure_threshold);
            }
        }
        let readiness = async {
            let Some(probe) = &container.readiness_probe else {
                ready(true);
                return std::future::pending().await;
            };
            let mut state = ProbeState::new(probe, false);
            self.poll(probe, |passed| {
                state.handle(passed).into_iter().for_each(&ready);
                None
            })
            .await
        };
        let liveness = async {
            let Some(probe) = &container.liveness_probe else { return std::future::pending().await };
            let mut state = ProbeState::new(probe, true);
            self.poll(probe, |passed| state.handle(passed).filter(|alive| !alive)).await;
            format!("the liveness probe failed {} times", probe.failure_threshold)
        };
        tokio::select! {
            _ = readiness => String::new(),
            why = liveness => why,
        }
    }

    /// Probes at the configured period until `decide` returns a verdict.
    async fn poll(&self, probe: &Probe, mut decide: impl FnMut(bool) -> Option<bool>) -> bool {
        let first = Instant::now() + Duration::from_secs(probe.initial_delay_seconds);
        let mut turn = interval_at(first, Duration::from_secs(probe.period_seconds.max(1)));
        turn.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            turn.tick().await;
            let port = self.revision.port(&probe.http_get.port).unwrap_or(0);
            let request = http::get(SocketAddr::from((self.address, port)), &probe.http_get.path);
            let response = timeout(Duration::from_secs(probe.timeout_seconds.max(1)), request).await;
            let passed = matches!(response, Ok(Ok(response)) if (200..400).contains(&response.status));
            if let Some(verdict) = decide(passed) {
                return verdict;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_changes_after_enough_consecutive_results() {
        let mut state = ProbeState { good: true, against: 0, failures_max: 3, successes_min: 1 };
        let changes: Vec<Option<bool>> =
            [false, false, true, false, false, false, false, true].map(|passed| state.handle(passed)).into();
        let mut expected = vec![None; 8];
        (expected[5], expected[7]) = (Some(false), Some(true));
        assert_eq!(changes, expected);
    }
}

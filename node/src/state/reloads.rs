//! The reloads of the application under `starling run`: the admin port requests one, and the supervisor performs it.
//!
//! Invariant: at most one reload runs. The results of the last few stay available to the commands that wait for them.

use std::{collections::VecDeque, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

const RESULTS_MAX: usize = 16;

/// How to replace the application's processes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReloadOptions {
    /// Stop each old process before its successor starts.
    pub(crate) stop_first: bool,
    /// How long a new process may take to serve.
    pub(crate) timeout: Duration,
}

/// The progress of one reload.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ReloadReport {
    /// The number of the reload, from 1.
    pub(crate) id: u64,
    /// Whether the reload is still running.
    pub(crate) running: bool,
    /// The processes that have been replaced.
    pub(crate) replaced: u16,
    /// The processes that the node runs.
    pub(crate) processes: u16,
    /// Why the reload failed. Null if it is running or has succeeded.
    pub(crate) error: Option<String>,
    /// The last output of the process that failed.
    pub(crate) output: String,
}

/// The recent reloads, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Reloads(watch::Sender<VecDeque<(ReloadOptions, ReloadReport)>>);

impl Reloads {
    /// Requests a reload. Returns `None` while another one runs.
    pub(crate) fn request(&self, options: ReloadOptions, processes: u16) -> Option<ReloadReport> {
        let mut begun = None;
        self.0.send_if_modified(|reloads| {
            if reloads.back().is_some_and(|(_, last)| last.running) {
                return false;
            }
            let id = reloads.back().map_or(1, |(_, last)| last.id + 1);
            if reloads.len() == RESULTS_MAX {
                reloads.pop_front();
            }
            let report = ReloadReport { id, running: true, processes, ..ReloadReport::default() };
            reloads.push_back((options, begun.insert(report).clone()));
            true
        });
        begun
    }

    /// The reload with this number, or the latest one.
    pub(crate) fn report(&self, id: Option<u64>) -> Option<ReloadReport> {
        self.0.borrow().iter().map(|(_, report)| report).rfind(|report| id.is_none_or(|id| report.id == id)).cloned()
    }

    /// Completes when a reload has been requested and has not ended. Cancel safe.
    pub(crate) async fn requested(&self) -> ReloadOptions {
        let mut changes = self.0.subscribe();
        loop {
            if let Some((options, _)) = changes.borrow_and_update().back().filter(|(_, last)| last.running) {
                return *options;
            }
            // This cannot fail, because `self` holds the sender.
            let _ = changes.changed().await;
        }
    }

    /// Changes the report of the latest reload.
    pub(crate) fn update(&self, change: impl FnOnce(&mut ReloadReport)) {
        self.0.send_modify(|reloads| {
            if let Some((_, report)) = reloads.back_mut() {
                change(report);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_reload_runs_at_a_time_and_its_result_outlives_the_next_request() {
        let (reloads, options) = (Reloads::default(), ReloadOptions { stop_first: false, timeout: Duration::ZERO });
        assert_eq!(reloads.request(options, 1).unwrap().id, 1);
        assert!(reloads.request(options, 1).is_none());
        reloads.update(|report| (report.running, report.error) = (false, Some("crashed".to_owned())));
        assert_eq!(reloads.request(options, 1).unwrap().id, 2);
        assert_eq!(reloads.report(Some(1)).unwrap().error.as_deref(), Some("crashed"));
        assert!(reloads.report(None).unwrap().running && reloads.report(Some(3)).is_none());
    }
}

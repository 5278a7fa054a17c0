//! The reloads of the application under `starling start`: the admin port requests one, and the supervisor performs it.
//!
//! Invariant: at most one reload runs. The results of the last few stay available to the commands that wait for them.

use std::{
    collections::VecDeque,
    ffi::OsString,
    fmt,
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{config::outline::Outline, runtime::clock};

const RESULTS_MAX: usize = 16;
/// The customary name of the link to an application's latest release.
pub(crate) const CURRENT_LINK: &str = "current";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Strategy {
    /// Each new process starts while the old one serves.
    #[default]
    StartFirst,
    /// Each old process stops before its successor starts.
    StopFirst,
    /// All old processes stop before any new one starts.
    Restart,
}

/// How to replace the application's processes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReloadOptions {
    pub(crate) strategy: Strategy,
    /// Skip the checks for refused users, second ports, locks and memory.
    pub(crate) force: bool,
    /// The ticket of an [`Update`].
    pub(crate) ticket: Option<u64>,
    /// How long a new process may take to begin serving. With `None`, the limit depends on how long the last start
    /// took.
    pub(crate) timeout: Option<Duration>,
    /// How long the old processes may keep their clients. Zero unless the strategy is `StartFirst`.
    pub(crate) linger: Duration,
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
    /// The directory in which the new processes run. Empty until the reload has begun.
    #[serde(default)]
    pub(crate) directory: String,
    /// What the reload is waiting for, as text for the operator.
    #[serde(default)]
    pub(crate) progress: String,
    /// What the operator should know about a new process that was accepted, such as lost rooms and failing events.
    pub(crate) warning: Option<String>,
    /// What the reload has done to the clients. Null while it is running.
    pub(crate) summary: Option<DeploySummary>,
}

impl ReloadReport {
    /// Adds `text` to the warning, unless that already has it.
    pub(crate) fn warn(&mut self, text: &str) {
        match &mut self.warning {
            Some(warning) if warning.contains(text) => {}
            Some(warning) => warning.extend(["; ", text]),
            None => self.warning = Some(text.to_owned()),
        }
    }
}

/// What has happened on this node since a deploy began.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct DeploySummary {
    /// Whether the figures are final. Until then, the node waits for clients to return.
    pub(crate) settled: bool,
    /// The connected sockets at the start.
    pub(crate) clients_before: u64,
    /// The connected sockets at the end.
    pub(crate) clients_after: u64,
    /// The moves of connections to another process.
    pub(crate) resumed: u64,
    /// The sessions that were recovered.
    pub(crate) recovered: u64,
    /// The sessions that were requested, but not recovered.
    pub(crate) not_recovered: u64,
    /// The attempts to connect that were refused.
    pub(crate) refused: u64,
    /// The HTTP requests that received a status of 500 or above.
    pub(crate) failed_requests: u64,
    /// The HTTP requests whose client left before the response began.
    #[serde(default)]
    pub(crate) abandoned_requests: u64,
    /// The memberships of sockets in the application's rooms when the deploy began.
    #[serde(default)]
    pub(crate) memberships_before: u64,
    /// The memberships of sockets in the application's rooms after the deploy. It is 0 until `settled` is true.
    #[serde(default)]
    pub(crate) memberships_after: u64,
    /// Whether a stock server has served before or after the deploy. The figures then lack its clients and requests.
    #[serde(default)]
    pub(crate) stock: bool,
}

impl fmt::Display for DeploySummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.stock {
            return f.write_str("clients and requests were not counted, because a stock server receives them itself");
        }
        write!(f, "clients: {} before, {} after; ", self.clients_before, self.clients_after)?;
        if self.resumed > 0 {
            write!(f, "{} resumed, ", self.resumed)?;
        }
        write!(f, "{} recovered, ", self.recovered)?;
        if self.not_recovered > 0 {
            write!(f, "{} not recovered, ", self.not_recovered)?;
        }
        write!(f, "{} refused; ", self.refused)?;
        if self.settled && self.memberships_before > 0 {
            write!(f, "room memberships: {} before, {} after; ", self.memberships_before, self.memberships_after)?;
        }
        write!(f, "failed requests: {}", self.failed_requests)?;
        if self.abandoned_requests > 0 {
            write!(f, "; abandoned requests: {}", self.abandoned_requests)?;
        }
        Ok(())
    }
}

/// What a supervisor sends to the commands of its machine. It can have a secret, and therefore no `Debug`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Description {
    pub(crate) port: u16,
    /// The ports on which the node listens in the application's place.
    #[serde(default)]
    pub(crate) own_ports: Vec<u16>,
    pub(crate) admin: SocketAddr,
    /// The held key with the role `admin`, if the caller may have it.
    pub(crate) key: Option<String>,
    pub(crate) folders: Folders,
    /// A summary of the node's configuration. `None` unless the caller runs as root or as the node's user.
    pub(crate) outline: Option<Outline>,
}

/// Where an application is.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Folders {
    /// The path that is resolved for each new process.
    pub(crate) followed: PathBuf,
    /// Its target at the last deploy.
    pub(crate) running: PathBuf,
    /// The paths through symbolic links that led to the first release.
    pub(crate) aliases: Vec<PathBuf>,
}

/// What a deploy command changes for the new processes. It has secrets, and therefore no `Debug`.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Update {
    pub(crate) directory: Option<PathBuf>,
    pub(crate) variables: Option<Vec<(OsString, OsString)>>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct UpdateReply {
    pub(crate) ticket: u64,
    /// The names of the variables that the application would lose.
    pub(crate) removed: Vec<String>,
}

#[derive(Default)]
pub(crate) struct Reloads {
    /// Oldest first.
    recent: watch::Sender<VecDeque<(ReloadOptions, ReloadReport)>>,
    /// The updates that no reload has used yet, with their tickets.
    offers: Mutex<VecDeque<(u64, Update)>>,
    failed_requests: AtomicU64,
    abandoned_requests: AtomicU64,
    holds: Mutex<Vec<Weak<Instant>>>,
}

/// A guard that makes the application count as restarting, so that clients' requests keep waiting for it. Its effect
/// ends at the contained `Instant`, or when it is dropped.
pub(crate) type Hold = Arc<Instant>;

impl Reloads {
    pub(crate) fn note_failed_request(&self) {
        self.failed_requests.fetch_add(1, Relaxed);
    }

    /// The requests for the application that have received a server error since the node started.
    pub(crate) fn failed_requests(&self) -> u64 {
        self.failed_requests.load(Relaxed)
    }

    /// Awaits the application's `response`, and counts the request as abandoned if this future is dropped first. The
    /// HTTP server drops it when the client disconnects.
    pub(crate) async fn count_if_abandoned<T>(&self, response: impl Future<Output = T>) -> T {
        struct Waiting<'a>(&'a AtomicU64);

        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.fetch_add(1, Relaxed);
            }
        }

        let waiting = Waiting(&self.abandoned_requests);
        let response = response.await;
        std::mem::forget(waiting);
        response
    }

    pub(crate) fn abandoned_requests(&self) -> u64 {
        self.abandoned_requests.load(Relaxed)
    }

    /// Sets the final summary of the reload that ended last, and adds `advice` to its warning.
    pub(crate) fn settle(&self, summary: DeploySummary, advice: impl Iterator<Item = String>) {
        self.recent.send_modify(|reloads| {
            if let Some((_, report)) = reloads.iter_mut().rfind(|(_, report)| !report.running) {
                report.summary = Some(summary);
                advice.for_each(|text| report.warn(&text));
            }
        });
    }

    /// Keeps an update for the reload that presents its ticket.
    pub(crate) fn offer(&self, ticket: u64, update: Update) {
        let mut offers = self.offers.lock();
        offers.push_front((ticket, update));
        offers.truncate(RESULTS_MAX);
    }

    pub(crate) fn has_offer(&self, ticket: u64) -> bool {
        self.offers.lock().iter().any(|(offered, _)| *offered == ticket)
    }

    /// Whether the application is being stopped and started, so that requests should wait for it.
    pub(crate) fn is_restarting(&self) -> bool {
        let stops_first =
            |(options, last): &(ReloadOptions, ReloadReport)| last.running && options.strategy != Strategy::StartFirst;
        let is_running = self.recent.borrow().back().is_some_and(stops_first);
        is_running || self.holds.lock().iter().filter_map(Weak::upgrade).any(|until| clock::now() < *until)
    }

    /// Whether a reload is running that lets the old processes keep serving their clients for a while.
    pub(crate) fn will_linger(&self) -> bool {
        self.recent.borrow().back().is_some_and(|(options, last)| last.running && !options.linger.is_zero())
    }

    pub(crate) fn hold(&self, until: Instant) -> Hold {
        let (hold, mut holds) = (Arc::new(until), self.holds.lock());
        holds.retain(|hold| hold.strong_count() > 0);
        holds.push(Arc::downgrade(&hold));
        hold
    }

    /// Requests a reload. Returns `None` while another one runs.
    pub(crate) fn request(&self, options: ReloadOptions, processes: u16) -> Option<ReloadReport> {
        let mut begun = None;
        self.recent.send_if_modified(|reloads| {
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
        self.recent
            .borrow()
            .iter()
            .map(|(_, report)| report)
            .rfind(|report| id.is_none_or(|id| report.id == id))
            .cloned()
    }

    /// Completes when a reload has been requested and has not ended. Cancel safe.
    pub(crate) async fn requested(&self) -> (ReloadOptions, Update) {
        let mut changes = self.recent.subscribe();
        loop {
            if let Some((options, _)) = changes.borrow_and_update().back().filter(|(_, last)| last.running) {
                let mut offers = self.offers.lock();
                let index = offers.iter().position(|(ticket, _)| Some(*ticket) == options.ticket);
                return (*options, index.and_then(|index| offers.remove(index)).unwrap_or_default().1);
            }
            // This cannot fail, because `self` holds the sender.
            let _ = changes.changed().await;
        }
    }

    /// Changes the report of the latest reload.
    pub(crate) fn update(&self, change: impl FnOnce(&mut ReloadReport)) {
        self.recent.send_modify(|reloads| {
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
        let (reloads, options) = (Reloads::default(), ReloadOptions::default());
        assert_eq!(reloads.request(options, 1).unwrap().id, 1);
        assert!(reloads.request(options, 1).is_none());
        reloads.update(|report| (report.running, report.error) = (false, Some("crashed".to_owned())));
        assert_eq!(reloads.request(options, 1).unwrap().id, 2);
        assert_eq!(reloads.report(Some(1)).unwrap().error.as_deref(), Some("crashed"));
        assert!(reloads.report(None).unwrap().running && reloads.report(Some(3)).is_none());
    }
}

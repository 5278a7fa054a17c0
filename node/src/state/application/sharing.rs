//! How the application shares its rooms, as `starling status` shows it.

use std::time::Instant;

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::AdapterMode;

/// What a process does with the application's adapter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct AdapterUse {
    /// The value of `--adapter`, or its default.
    pub(crate) mode: AdapterMode,
    /// The class of the adapter. Null if the application has none.
    pub(crate) name: Option<String>,
}

/// The application of a node under `starling start`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct SharingReport {
    /// Why the application serves as a stock server. Null if it is a worker.
    pub(crate) stock_because: Option<String>,
    /// What its newest process does with the adapter. Null for a stock server.
    pub(crate) adapter: Option<AdapterUse>,
    /// The messages of other processes that have arrived through the adapter since the node started.
    pub(crate) received: u64,
    /// The seconds since the last of them.
    pub(crate) received_ago_s: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Sharing(Mutex<State>);

#[derive(Default)]
struct State {
    report: SharingReport,
    last_received: Option<Instant>,
    has_read_rooms: bool,
}

impl Sharing {
    pub(crate) fn set_stock(&self, reason: &str) {
        let report = &mut self.0.lock().report;
        (report.stock_because, report.adapter) = (Some(reason.to_owned()), None);
    }

    pub(crate) fn is_stock(&self) -> bool {
        self.0.lock().report.stock_because.is_some()
    }

    /// Records that the application has read the room table of one process. Returns whether that is new.
    pub(crate) fn note_read_rooms(&self) -> bool {
        !std::mem::replace(&mut self.0.lock().has_read_rooms, true)
    }

    /// Returns whether that was a change.
    pub(crate) fn set_adapter(&self, adapter: &AdapterUse) -> bool {
        let report = &mut self.0.lock().report;
        report.stock_because = None;
        report.adapter.replace(adapter.clone()).as_ref() != Some(adapter)
    }

    pub(crate) fn note_received(&self, messages: u64, now: Instant) {
        let mut state = self.0.lock();
        state.report.received = state.report.received.saturating_add(messages);
        state.last_received = Some(now);
    }

    /// `None` until a process has reported how it serves.
    pub(crate) fn report(&self, now: Instant) -> Option<SharingReport> {
        let State { report, last_received, .. } = &*self.0.lock();
        let received_ago_s = last_received.map(|last| now.saturating_duration_since(last).as_secs());
        let is_known = report.stock_because.is_some() || report.adapter.is_some();
        is_known.then(|| SharingReport { received_ago_s, ..report.clone() })
    }
}

//! Tracks the processes that keep serving their clients (*linger*) after a reload or SIGTERM: their deadlines, and
//! their remaining clients and routing keys.
//!
//! Invariant: a deadline is never extended.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::runtime::clock;

/// What a lingering worker still has, on all nodes together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Load {
    /// Its client connections.
    pub(crate) clients: u64,
    /// The keys of `workers.route_by` that are still in use on the worker.
    pub(crate) keys: u64,
}

/// An old worker that keeps its clients after a reload or SIGTERM. It gets a new connection only if that has a key
/// of `workers.route_by` that is still in use on the worker.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct LingeringReport {
    #[serde(flatten)]
    pub(crate) load: Load,
    /// The seconds until it is stopped, even if it still has clients. Zero while it stops.
    pub(crate) left_s: u64,
}

impl LingeringReport {
    pub(crate) fn describe(self, worker: &str) -> String {
        let (Load { clients, keys }, left) = (self.load, humantime::format_duration(Duration::from_secs(self.left_s)));
        format!("the worker {worker} is lingering with {clients} client(s) and {keys} key(s), for at most {left}")
    }
}

/// The period in which a group of workers keeps serving its remaining clients after a reload or SIGTERM: its deadline,
/// and the clients that are left.
pub(crate) struct Period {
    deadline: Mutex<Instant>,
    /// The remaining clients and routing keys of each worker, by worker id.
    loads: Mutex<BTreeMap<String, Load>>,
}

impl Period {
    pub(crate) fn left(&self) -> Duration {
        self.deadline.lock().saturating_duration_since(clock::now())
    }

    /// Shortens the period, if necessary, so that it ends at most `limit` from now.
    pub(crate) fn shorten(&self, limit: Duration) {
        let mut deadline = self.deadline.lock();
        *deadline = (*deadline).min(clock::now() + limit);
    }

    pub(crate) fn set_loads(&self, loads: BTreeMap<String, Load>) {
        *self.loads.lock() = loads;
    }
}

#[derive(Default)]
pub(crate) struct Lingering {
    periods: Mutex<Vec<Weak<Period>>>,
    before_stop: CancellationToken,
}

impl Lingering {
    /// Starts a period of at most `limit` in which old workers keep serving their remaining clients. It appears in
    /// reports until the caller drops it.
    pub(crate) fn begin(&self, limit: Duration) -> Arc<Period> {
        let period = Arc::new(Period { deadline: Mutex::new(clock::now() + limit), loads: Mutex::default() });
        let mut all = self.periods.lock();
        all.retain(|period| period.strong_count() > 0);
        all.push(Arc::downgrade(&period));
        period
    }

    /// Shortens the deadline of every old worker that still serves its remaining clients to at most `limit` from now.
    pub(crate) fn shorten(&self, limit: Duration) {
        self.periods().iter().for_each(|period| period.shorten(limit));
    }

    /// For each old worker of this node that still serves its remaining clients, by worker id: its load, and the time
    /// until it is stopped.
    pub(crate) fn report(&self) -> BTreeMap<String, LingeringReport> {
        let mut workers = BTreeMap::new();
        for period in self.periods() {
            let left_s = period.left().as_secs() + u64::from(period.left().subsec_nanos() > 0);
            workers
                .extend(period.loads.lock().iter().map(|(id, &load)| (id.clone(), LingeringReport { load, left_s })));
        }
        workers
    }

    /// A token that is cancelled when SIGTERM starts the `drain.linger` period, in which the whole instance keeps
    /// serving its clients. The node's shutdown begins only after that period.
    pub(crate) fn before_stop(&self) -> &CancellationToken {
        &self.before_stop
    }

    fn periods(&self) -> Vec<Arc<Period>> {
        self.periods.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

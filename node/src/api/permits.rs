//! The connection limit of the admin port. At the limit, a new connection evicts the one that has been idle longest.
//!
//! Invariants:
//! - A connection with a request in progress is never evicted.
//! - A probe can connect regardless of how many idle connections exist.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The open connections of the admin port, up to a fixed number.
pub(super) struct ConnectionTable {
    size: usize,
    /// A logical clock that advances when a connection opens or a response ends. It orders connections by idle time.
    clock: AtomicU64,
    connections: Mutex<BTreeMap<u64, Arc<Activity>>>,
}

struct Activity {
    /// The number of requests in progress.
    open: AtomicUsize,
    idle_since: AtomicU64,
    evict: CancellationToken,
}

/// A connection's entry in the table, held until the connection closes.
pub(super) struct ConnectionPermit {
    number: u64,
    activity: Arc<Activity>,
    table: Arc<ConnectionTable>,
}

/// Marks a connection as busy until the last byte of a response is sent.
pub(super) struct RequestGuard {
    activity: Arc<Activity>,
    table: Arc<ConnectionTable>,
}

impl ConnectionTable {
    pub(super) fn new(size: usize) -> Arc<ConnectionTable> {
        Arc::new(ConnectionTable { size, clock: AtomicU64::new(0), connections: Mutex::default() })
    }

    /// Acquires a permit, evicting the longest idle connection if necessary. `None` if all connections are busy.
    pub(super) fn acquire(self: &Arc<Self>) -> Option<ConnectionPermit> {
        let mut connections = self.connections.lock();
        if connections.len() >= self.size {
            let idle = connections.iter().filter(|(_, activity)| activity.open.load(Ordering::Acquire) == 0);
            let (oldest, activity) = idle.min_by_key(|(_, activity)| activity.idle_since.load(Ordering::Relaxed))?;
            activity.evict.cancel();
            let oldest = *oldest;
            connections.remove(&oldest);
        }
        let number = self.tick();
        let activity =
            Activity { open: AtomicUsize::new(0), idle_since: number.into(), evict: CancellationToken::new() };
        let activity = Arc::new(activity);
        connections.insert(number, activity.clone());
        Some(ConnectionPermit { number, activity, table: self.clone() })
    }

    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::Relaxed)
    }
}

impl ConnectionPermit {
    /// Completes when this connection is evicted. Cancel safe.
    pub(super) async fn evicted(&self) {
        self.activity.evict.cancelled().await;
    }

    /// Whether the connection has received a request.
    pub(super) fn has_had_request(&self) -> bool {
        self.activity.open.load(Ordering::Relaxed) > 0
            || self.activity.idle_since.load(Ordering::Relaxed) != self.number
    }

    /// Marks the start of a request.
    pub(super) fn begin_request(&self) -> RequestGuard {
        self.activity.open.fetch_add(1, Ordering::AcqRel);
        RequestGuard { activity: self.activity.clone(), table: self.table.clone() }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.table.connections.lock().remove(&self.number);
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.activity.idle_since.store(self.table.tick(), Ordering::Relaxed);
        self.activity.open.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_idle_connection_is_evicted_but_never_a_busy_one() {
        let table = ConnectionTable::new(3);
        let [first, second, third] = [(); 3].map(|()| table.acquire().unwrap());
        let request = first.begin_request();
        drop(second.begin_request());
        // The third connection is evicted: the first is busy, and the second was active more recently.
        let fourth = table.acquire().unwrap();
        let gone = |place: &ConnectionPermit| place.activity.evict.is_cancelled();
        assert_eq!([&first, &second, &third].map(gone), [false, false, true]);
        let requests = [second.begin_request(), fourth.begin_request()];
        assert!(table.acquire().is_none(), "all connections are busy");
        drop((request, requests));
        drop(fourth);
        assert!(table.acquire().is_some());
        assert!(!gone(&first), "a permit was free");
    }
}

//! The open HTTP connections of the client port, and the choice of those to close when memory or descriptors run short.
//!
//! Invariants:
//! - Idle connections are closed first, beginning with the address that has the most, and there with the longest idle.
//! - A connection that a balancer is about to reuse is closed last. Closing it fails a request, and frees nothing,
//!   because the balancer opens another.
//! - A request is cut off only if no idle connection can be closed, and one public IP address has over half of all
//!   connections. Its newest go first, so that a flood through a proxy spares the proxy's earlier clients.

use std::{
    cmp::Reverse,
    collections::HashMap,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use slab::Slab;
use tokio::sync::Notify;

use super::ip_limits::{Client, MANY_CONNECTIONS, dominates};
use crate::net::address;

/// A connection that has been idle for less than this is probably about to send a request. It may be closed to free
/// memory or descriptors only if its IP address has many idle connections.
const IDLE_MIN: Duration = Duration::from_secs(1);
/// How long a connection may go without a first request before it counts as unused. It is long, because a busy shard
/// may not have read the request yet, and a client would not repeat it.
const SILENT_MIN: Duration = Duration::from_secs(10);
/// A balancer that has not used a connection for this long no longer needs it.
const POOLED_MIN: Duration = Duration::from_secs(10);
/// One step closes at most one in this many connections.
const STEP_SHARE: usize = 8;
/// The pause between two steps, for each connection. It bounds the share of time that goes into choosing.
const PAUSE_PER_CONNECTION: Duration = Duration::from_micros(2);

/// Selects which HTTP connections may be closed when memory or descriptors run short.
///
/// With neither flag set, two kinds may be closed: those that have long been unused, and those from a public IP address
/// that has many idle connections. The latter must have been idle for a second, because the address may be a proxy.
#[derive(Clone, Copy)]
pub(super) struct Reach {
    /// Idle connections that may belong to a balancer's pool.
    pub(super) pools: bool,
    /// Set in a severe shortage. A public address with many idle connections may then lose all of them, however briefly
    /// idle. After that, an address that has most of the connections may lose its requests in progress.
    pub(super) requests: bool,
}

#[derive(Clone, Copy)]
enum Activity {
    /// No complete request has arrived yet.
    New,
    Busy,
    /// The last response was produced at this time. Its end may still be unsent.
    Idle(Instant),
}

/// What the task of a connection shares with [`HttpConnections`].
pub(crate) struct HttpConnection {
    address: IpAddr,
    opened: Instant,
    activity: Mutex<Activity>,
    close: Notify,
    abort: Notify,
    is_shed: AtomicBool,
}

impl HttpConnection {
    /// Completes when the connection has to close after its present response.
    pub(crate) async fn closing(&self) {
        self.close.notified().await;
    }

    /// Completes when the connection has to be dropped.
    pub(crate) async fn aborted(&self) {
        self.abort.notified().await;
    }

    pub(super) fn address(&self) -> IpAddr {
        self.address
    }

    pub(super) fn set_busy(&self) {
        *self.activity.lock() = Activity::Busy;
    }

    pub(super) fn set_idle(&self, now: Instant) {
        *self.activity.lock() = Activity::Idle(now);
    }

    /// When the connection became idle, and from when it counts as unused and may be closed. `None` during a request.
    fn idle_times(&self, reach: Reach) -> Option<(Instant, Instant)> {
        let activity = *self.activity.lock();
        match activity {
            Activity::New => Some((self.opened, self.opened + SILENT_MIN)),
            Activity::Idle(since) => Some((since, since + if reach.pools { IDLE_MIN } else { POOLED_MIN })),
            Activity::Busy => None,
        }
    }

    /// The connection then counts as busy, so that one whose client does not read is not chosen again and again.
    fn close_idle(&self) {
        let before = std::mem::replace(&mut *self.activity.lock(), Activity::Busy);
        match before {
            Activity::New => self.abort.notify_one(),
            Activity::Idle(_) | Activity::Busy => self.close.notify_one(),
        }
    }

    /// Marks the connection as chosen for closing. Returns false if it was already marked. A connection that is still
    /// closing can be chosen again, so that no other is closed in its place.
    fn mark_shed(&self) -> bool {
        !self.is_shed.swap(true, Ordering::Relaxed)
    }
}

#[derive(Default)]
struct Table {
    open: Slab<Arc<HttpConnection>>,
    next_step: Option<Instant>,
}

#[derive(Default)]
pub(crate) struct HttpConnections(Mutex<Table>);

impl HttpConnections {
    /// Returns the new entry, and its key for `remove`.
    pub(super) fn insert(&self, address: IpAddr, now: Instant) -> (usize, Arc<HttpConnection>) {
        let activity = Mutex::new(Activity::New);
        let connection = Arc::new(HttpConnection {
            address,
            opened: now,
            activity,
            close: Notify::new(),
            abort: Notify::new(),
            is_shed: AtomicBool::new(false),
        });
        (self.0.lock().open.insert(connection.clone()), connection)
    }

    pub(super) fn remove(&self, key: usize) {
        self.0.lock().open.try_remove(key);
    }

    pub(super) fn count(&self) -> usize {
        self.0.lock().open.len()
    }

    /// Closes a share of the connections, and returns how many.
    pub(super) fn shed(&self, reach: Reach, now: Instant) -> usize {
        let all = self.begin_step(now);
        let step = all.len().div_ceil(STEP_SHARE);
        let mut chosen = idle_in_order(&all, reach, now);
        chosen.truncate(step);
        chosen.iter().for_each(|connection| connection.close_idle());
        if reach.requests && chosen.len() < step {
            let counts = count_by_address(all.iter().map(Arc::as_ref));
            let mut dominant: Vec<_> =
                all.iter().filter(|it| dominates(it.address, counts[&it.address.into()], all.len())).collect();
            dominant.sort_unstable_by_key(|connection| Reverse(connection.opened));
            for connection in dominant.into_iter().take(step - chosen.len()) {
                connection.abort.notify_one();
                chosen.push(connection);
            }
        }
        chosen.into_iter().filter(|connection| connection.mark_shed()).count()
    }

    /// All connections, or none if the last step is too recent.
    fn begin_step(&self, now: Instant) -> Vec<Arc<HttpConnection>> {
        let mut table = self.0.lock();
        if table.next_step.is_some_and(|at| now < at) {
            return Vec::new();
        }
        table.next_step = Some(now + PAUSE_PER_CONNECTION * u32::try_from(table.open.len()).unwrap_or(u32::MAX));
        table.open.iter().map(|(_, connection)| connection.clone()).collect()
    }
}

fn idle_in_order(all: &[Arc<HttpConnection>], reach: Reach, now: Instant) -> Vec<&HttpConnection> {
    let mut idle: Vec<_> = all.iter().filter_map(|it| Some((it.as_ref(), it.idle_times(reach)?))).collect();
    let counts = count_by_address(idle.iter().map(|(connection, _)| *connection));
    let count = |connection: &HttpConnection| counts[&connection.address.into()];
    let is_crowd =
        |it: &HttpConnection| count(it) >= MANY_CONNECTIONS && (reach.pools || address::is_public(it.address));
    let grace = if reach.pools || reach.requests { Duration::ZERO } else { IDLE_MIN };
    idle.retain(|(connection, (since, from))| {
        *from <= now || (is_crowd(connection) && (grace.is_zero() || *since + grace <= now))
    });
    idle.sort_by_cached_key(|(connection, (_, from))| (Reverse(count(connection)), *from));
    idle.into_iter().map(|(connection, _)| connection).collect()
}

fn count_by_address<'a>(connections: impl Iterator<Item = &'a HttpConnection>) -> HashMap<Client, usize> {
    let mut counts = HashMap::new();
    for connection in connections {
        *counts.entry(connection.address.into()).or_default() += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::runtime::clock;

    #[test]
    fn a_balancer_keeps_the_connections_that_it_uses() {
        let rows = [
            ("10.0.0.1", 9, false, 0),
            ("10.0.0.1", 10, false, 25),
            ("10.0.0.1", 0, true, 25),
            ("203.0.113.7", 0, false, 0),
            ("203.0.113.7", 1, false, 25),
        ];
        for (address, idle_seconds, pools, expected) in rows {
            let (connections, now) = (HttpConnections::default(), clock::now());
            (0..200).for_each(|_| connections.insert(address.parse().unwrap(), now).1.set_idle(now));
            let closed = connections.shed(Reach { pools, requests: false }, now + Duration::from_secs(idle_seconds));
            assert_eq!(closed, expected, "{address} after {idle_seconds} s");
        }
    }

    #[test]
    fn a_severe_shortage_closes_idle_connections_and_then_the_newest_requests() {
        let (connections, now) = (HttpConnections::default(), clock::now());
        let open = |ms| connections.insert("203.0.113.7".parse().unwrap(), now + Duration::from_millis(ms)).1;
        let all: Vec<_> = (0..1_000).map(open).collect();
        all[..100].iter().for_each(|it| it.set_idle(now + Duration::from_secs(1)));
        all[100..].iter().for_each(|it| it.set_busy());
        assert_eq!(connections.shed(Reach { pools: false, requests: true }, now + Duration::from_secs(1)), 125);
        assert!(all[..100].iter().all(|it| it.closing().now_or_never().is_some()));
        let aborted: Vec<_> = (0..1_000).filter(|index| all[*index].aborted().now_or_never().is_some()).collect();
        assert_eq!(aborted, Vec::from_iter(975..1_000));
        let again = connections.shed(Reach { pools: false, requests: true }, now + Duration::from_secs(2));
        assert_eq!(again, 100, "a connection counts once");
    }

    #[test]
    fn requests_are_cut_only_for_a_public_address_that_has_most_connections() {
        for (crowd, may_cut, expected) in [("203.0.113.7", true, 25), ("203.0.113.7", false, 0), ("10.0.0.1", true, 0)]
        {
            let (connections, now) = (HttpConnections::default(), clock::now());
            let open = |address: &str| connections.insert(address.parse().unwrap(), now).1;
            let visitor = open("203.0.113.8");
            (0..199).for_each(|_| open(crowd).set_busy());
            assert_eq!(connections.shed(Reach { pools: true, requests: may_cut }, now), expected);
            assert!(visitor.aborted().now_or_never().is_none());
        }
    }
}

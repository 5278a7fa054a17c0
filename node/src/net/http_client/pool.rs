//! The connections to an application that one visitor, or one thread, may reuse. Unlike hyper-util's pool, this needs no
//! lock and no task for each request.
//!
//! Invariants:
//! - A connection enters with the head of its response, and is taken only after the body. Dropping it here closes it
//!   when that body has ended.
//! - A connection is reused only for [`LIFETIME`]. A server that is closing waits for its connections to end, which
//!   steady traffic would otherwise prevent.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::{Rc, Weak},
    time::{Duration, Instant},
};

use hyper::client::conn::http1::SendRequest;
use tokio::{task::spawn_local, time::sleep};

use crate::runtime::clock;

/// Below gunicorn's two seconds: a request with a body fails if the server closes the connection at the same moment.
const IDLE_MAX: Duration = Duration::from_secs(1);
const LIFETIME: Duration = Duration::from_secs(2);
const CONNECTIONS_MAX: usize = 256;
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);

/// A connection for requests with bodies of type `B`.
pub(super) struct Connection<B> {
    pub(super) sender: SendRequest<B>,
    pub(super) opened: Instant,
}

struct Entry<K, B> {
    server: K,
    connection: Connection<B>,
    expires: Instant,
}

impl<K, B> Entry<K, B> {
    fn is_idle(&self, now: Instant) -> bool {
        now < self.expires && self.connection.sender.is_ready()
    }
}

/// Connections by their server `K`.
pub(super) struct Pool<K, B> {
    /// The most recently used is last.
    entries: RefCell<VecDeque<Entry<K, B>>>,
    is_swept: Cell<bool>,
}

impl<K: PartialEq + 'static, B: 'static> Pool<K, B> {
    pub(super) fn new() -> Rc<Self> {
        Rc::new(Pool { entries: RefCell::default(), is_swept: Cell::new(false) })
    }

    pub(super) fn has_idle(&self, now: Instant) -> bool {
        self.entries.borrow().iter().rev().any(|entry| entry.is_idle(now))
    }

    pub(super) fn has_idle_to(&self, server: &K, now: Instant) -> bool {
        self.entries.borrow().iter().any(|entry| entry.server == *server && entry.is_idle(now))
    }

    pub(super) fn take(&self, server: &K, now: Instant) -> Option<Connection<B>> {
        let mut entries = self.entries.borrow_mut();
        let index = entries.iter().rposition(|entry| entry.server == *server && entry.is_idle(now))?;
        entries.remove(index).map(|entry| entry.connection)
    }

    pub(super) fn put(self: &Rc<Self>, server: K, connection: Connection<B>, now: Instant) {
        let (mut entries, expires) = (self.entries.borrow_mut(), (now + IDLE_MAX).min(connection.opened + LIFETIME));
        if entries.len() == CONNECTIONS_MAX {
            entries.pop_front();
        }
        entries.extend((now < expires).then_some(Entry { server, connection, expires }));
        if !self.is_swept.replace(true) {
            #[expect(clippy::disallowed_methods, reason = "a stop need not wait for idle connections")]
            spawn_local(Self::sweep(Rc::downgrade(self)));
        }
    }

    /// Drops the connections as they expire, until none is left or the pool is dropped.
    async fn sweep(pool: Weak<Self>) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            let Some(pool) = pool.upgrade() else { return };
            let (mut entries, now) = (pool.entries.borrow_mut(), clock::now());
            entries.retain(|entry| now < entry.expires);
            if entries.is_empty() {
                return pool.is_swept.set(false);
            }
        }
    }
}

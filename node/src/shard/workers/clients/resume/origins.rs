//! The old workers of moving connections, which wait for `MOVED` to learn whether a session has ended.
//!
//! Invariant: a worker gets one final `MOVED` for each connection that it has released. It names every socket that has
//! ended without a later worker that runs its `disconnect` handlers.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytestring::ByteString;

use crate::{
    formats::{conn_key::ConnKey, maps::OwnMap},
    runtime::clock,
    worker::{ConnId, event::Event, link::Link},
};

/// How long a `RELEASED` is expected for a connection that has ended.
const CROSSING_MAX: Duration = Duration::from_secs(60);
/// The reason for the sockets that have ended while their connection continues.
const DISCONNECTED: &str = "server namespace disconnect";

/// A worker that was sent `RELEASE`.
struct Origin {
    link: Arc<Link>,
    conn: ConnId,
    has_released: bool,
    knows_of_hold: bool,
    /// The namespaces whose sockets a later worker has admitted.
    admitted: Vec<(ByteString, Arc<Link>)>,
    ended: Vec<ByteString>,
}

impl Origin {
    fn conclude(&self, reason: &str) {
        self.link.queue(Event::Moved { conn: self.conn, pending: false, ended: &self.ended, reason });
    }
}

/// The old workers of one shard's connections.
#[derive(Default)]
pub(crate) struct Origins {
    /// A connection has several if a new worker has refused one of its sockets, and given up the others.
    moving: OwnMap<ConnKey, Vec<Origin>>,
    /// The connections that have ended while their `RELEASED` may be in flight, with the reason and the time.
    ended: OwnMap<ConnId, (Origin, &'static str, Instant)>,
}

impl Origins {
    pub(crate) fn insert(&mut self, key: ConnKey, link: &Arc<Link>, conn: ConnId) {
        let (has_released, knows_of_hold, admitted, ended) = Default::default();
        let origin = Origin { link: link.clone(), conn, has_released, knows_of_hold, admitted, ended };
        self.moving.entry(key).or_default().push(origin);
    }

    /// Records a worker's `RELEASED`. `key` is absent if the connection has ended.
    pub(crate) fn note_released(&mut self, key: Option<ConnKey>, conn: ConnId) {
        if let Some(key) = key {
            self.of(key).filter(|origin| origin.conn == conn).for_each(|origin| origin.has_released = true);
        } else if let Some((origin, reason, _)) = self.ended.remove(&conn) {
            origin.conclude(reason);
        }
    }

    /// Reports that no worker can take the connection now.
    pub(crate) fn note_held(&mut self, key: ConnKey) {
        for origin in self.of(key).filter(|origin| origin.has_released && !origin.knows_of_hold) {
            origin.knows_of_hold = true;
            origin.link.queue(Event::Moved { conn: origin.conn, pending: true, ended: &[], reason: "" });
        }
    }

    pub(crate) fn note_admitted(&mut self, key: ConnKey, namespace: &str, by: &Arc<Link>) {
        for origin in self.of(key) {
            origin.ended.retain(|ended| *ended != namespace);
            origin.admitted.push((namespace.into(), by.clone()));
        }
    }

    pub(crate) fn note_socket_ended(&mut self, key: ConnKey, namespace: &ByteString) {
        for origin in self.of(key) {
            if !origin.admitted.iter().any(|(admitted, by)| admitted == namespace && !by.has_ended()) {
                origin.ended.push(namespace.clone());
            }
        }
    }

    /// Ends a move after which the connection continues.
    pub(crate) fn complete(&mut self, key: ConnKey) {
        self.take(key).iter().filter(|origin| origin.has_released).for_each(|origin| origin.conclude(DISCONNECTED));
    }

    /// Ends a move because the connection has ended, after its sockets.
    pub(crate) fn close(&mut self, key: ConnKey, reason: &'static str) {
        for origin in self.take(key) {
            if origin.has_released {
                origin.conclude(reason);
            } else {
                self.ended.insert(origin.conn, (origin, reason, clock::now()));
            }
        }
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        self.ended.retain(|_, (origin, _, since)| now < *since + CROSSING_MAX && !origin.link.has_ended());
    }

    fn of(&mut self, key: ConnKey) -> impl Iterator<Item = &mut Origin> {
        self.moving.get_mut(&key).into_iter().flatten()
    }

    fn take(&mut self, key: ConnKey) -> Vec<Origin> {
        self.moving.remove(&key).unwrap_or_default()
    }
}

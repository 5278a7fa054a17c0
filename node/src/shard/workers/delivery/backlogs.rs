//! Watches the clients that are far behind, and those whose worker waits until they have caught up.
//!
//! Invariant: the large backlogs that a shard keeps for single clients add up to a few times `workers.client_buffer`.

use protocol::engine::session::CloseReason;

use crate::{
    formats::{conn_key::ConnKey, maps::HashSet},
    shard::{
        connection::{Connection, clients::Clients},
        env::Env,
        workers::clients::connections::Connections,
    },
    worker::event::Event,
};

/// Every client may have a backlog of this size, as with built-in rooms.
const ORDINARY_BYTES: usize = 8 << 20;
/// The larger backlogs of a shard share this many times `workers.client_buffer`.
const SHARED_BUFFERS: usize = 4;

#[derive(Default)]
pub(crate) struct Backlogs {
    large: HashSet<ConnKey>,
    draining: HashSet<ConnKey>,
}

impl Backlogs {
    pub(crate) fn is_empty(&self) -> bool {
        self.large.is_empty() && self.draining.is_empty()
    }

    /// Notes output that was queued for this connection alone.
    pub(crate) fn note_write(&mut self, key: ConnKey, connection: &Connection) {
        if connection.backlog_bytes() > ORDINARY_BYTES {
            self.large.insert(key);
        }
    }

    /// Makes [`Backlogs::check`] send `DRAINED` when the connection's backlog is small.
    pub(crate) fn await_drain(&mut self, key: ConnKey) {
        self.draining.insert(key);
    }

    /// Reports the connections that have caught up, and closes the one furthest behind if too much waits in all.
    pub(crate) fn check(&mut self, clients: &mut Clients, connections: &Connections, env: &Env) {
        if self.is_empty() {
            return;
        }
        let bytes = |key: &ConnKey| clients.get(*key).map_or(0, Connection::backlog_bytes);
        for key in self.draining.extract_if(|key| bytes(key) <= env.queue_bytes() / 2) {
            connections.notify(key, Event::Drained);
        }
        self.large.retain(|key| bytes(key) > ORDINARY_BYTES);
        let excess: usize = self.large.iter().map(|key| bytes(key) - ORDINARY_BYTES).sum();
        if excess > env.burst_bytes().saturating_mul(SHARED_BUFFERS)
            && let Some(key) = self.large.iter().copied().max_by_key(bytes)
        {
            self.large.remove(&key);
            clients.mark_broken(key, CloseReason::SlowConsumer);
        }
    }
}

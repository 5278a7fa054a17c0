//! Chooses the connections to close when the node drains, has more than its share, or is short of memory.
//!
//! Invariants:
//! - Shedding closes the transport and never sends a Socket.IO DISCONNECT, after which stock clients do not reconnect.
//! - The connections that have been idle longest go first. Those that wait for a reply go last. None is shed twice.
//! - When workers are overloaded the order is arbitrary, because closing idle connections would remove no load. If a
//!   rebalance has sent this node too many clients, the newest go first, because those have just been moved.
//! - A drain also ends the WebSockets that this node forwards to other nodes. The node that has the session closes such
//!   a WebSocket, after sending its remaining output.
//! - Memory is relieved in small steps, so that no more connections are closed than necessary.

use std::{
    cmp::Reverse,
    time::{Duration, Instant},
};

use protocol::{engine::session::CloseReason, sid::Sid};
use slab::Slab;

use super::{
    outgoing::{Outgoing, Task},
    pending::PendingRequests,
};
use crate::{
    formats::conn_key::ConnKey,
    runtime::pressure::Level,
    shard::{
        connection::{clients::Clients, outbox::Footprint},
        env::Env,
        message::ShedResult,
    },
    state::motive::Motive,
    trace::ConnectionId,
};

/// The interval at which connections are closed under memory pressure.
const RELIEVE_EVERY: Duration = Duration::from_millis(500);

/// The interval at which the longest queues are closed in a shortage. It leaves time for a new sample of the memory.
const CUT_EVERY: Duration = Duration::from_millis(100);

/// Under memory pressure, each step closes one in this many of the eligible connections.
const RELIEF_SHARE: usize = 8;

/// Minimum backlog of a connection that is closed under memory pressure. A smaller one would free too little.
const BEHIND_MIN: usize = 16 * 1024;

/// The state of load shedding and memory relief.
#[derive(Debug, Default)]
pub(crate) struct Overload {
    /// The connections to shed, in reverse order: the last is closed first.
    queue: Vec<ConnKey>,
    /// The reason for the automatic rebalance that `queue` was built for. `None` for any other shedding.
    motive: Option<Motive>,
    forwarded: Slab<ForwardedWebSocket>,
    /// When connections were last closed to free memory.
    relieved_at: Option<Instant>,
    /// When the queues were last compared with their limit in a shortage.
    cut_at: Option<Instant>,
}

/// A WebSocket that this node forwards to the node of its session.
#[derive(Debug)]
struct ForwardedWebSocket {
    sid: Sid,
    is_shed: bool,
}

/// The progress of one request to shed connections.
pub(super) struct ShedRound {
    wanted: usize,
    shed: usize,
    /// Connections that were skipped because they wait for a reply or have queued input.
    busy: Vec<ConnKey>,
}

impl Overload {
    /// Starts closing `count` connections, or fewer if the others are busy. `usize::MAX` includes the busy ones.
    /// `motive` is set for an automatic rebalance, whose first call has a `count` of 0 and only selects the candidates.
    pub(super) fn begin_shedding(
        &mut self,
        count: usize,
        motive: Option<Motive>,
        clients: &Clients,
        may_move: impl Fn(ConnKey) -> bool,
    ) -> ShedRound {
        let is_spent = if motive.is_some() { count == 0 } else { self.queue.is_empty() };
        if std::mem::replace(&mut self.motive, motive) != motive || is_spent {
            let mut candidates: Vec<(ConnKey, u32)> = not_shed(clients).filter(|(key, _)| may_move(*key)).collect();
            match motive {
                Some(Motive::Wait | Motive::Backlog) => {
                    candidates.sort_by_cached_key(|(key, _)| clients.get(*key).map(|it| ConnectionId::of(&it.sid)));
                }
                Some(Motive::Overshoot) => candidates.sort_by_key(|(key, _)| clients.get(*key).map(|it| it.opened)),
                Some(Motive::Uneven) | None => candidates.sort_by_key(|(_, last_input)| Reverse(*last_input)),
            }
            self.queue = candidates.into_iter().map(|(key, _)| key).collect();
        }
        ShedRound { wanted: count, shed: 0, busy: Vec::new() }
    }

    /// Marks the next connection as shed and returns it. The caller has to close it.
    pub(super) fn next_to_shed(
        &mut self,
        round: &mut ShedRound,
        clients: &mut Clients,
        pending: &PendingRequests,
    ) -> Option<ConnKey> {
        while round.shed < round.wanted {
            let key = self.queue.pop()?;
            let Some(connection) = clients.get_mut(key).filter(|connection| !connection.shed) else { continue };
            // Skip busy connections, unless all must close or the workers' backlog is growing. With such a backlog, a
            // connection may never become idle.
            let spares_busy = round.wanted < usize::MAX && self.motive != Some(Motive::Backlog);
            if spares_busy && (pending.is_waiting(key) || connection.limiter.has_backlog()) {
                round.busy.push(key);
                continue;
            }
            connection.shed = true;
            round.shed += 1;
            return Some(key);
        }
        None
    }

    /// Finishes a request to shed connections. If a drain closed fewer than requested, also closes WebSockets that this
    /// node forwards to other nodes.
    pub(super) fn end_shedding(
        &mut self,
        mut round: ShedRound,
        reason: CloseReason,
        clients: &Clients,
        outgoing: &mut Outgoing,
    ) -> ShedResult {
        // Busy connections are tried again after all others.
        self.queue.splice(0..0, round.busy.into_iter().rev());
        if reason == CloseReason::Draining {
            let open = self.forwarded.iter_mut().filter(|(_, websocket)| !websocket.is_shed);
            for (_, websocket) in open.take(round.wanted - round.shed) {
                websocket.is_shed = true;
                round.shed += 1;
                outgoing.spawn(Task::DisconnectForwarded(websocket.sid));
            }
        }
        if self.motive.is_some() {
            return ShedResult { closed: round.shed, left: self.queue.len() };
        }
        let forwarded = self.forwarded.iter().filter(|(_, websocket)| !websocket.is_shed).count();
        let unqueued = if self.queue.is_empty() { not_shed(clients).count() } else { 0 };
        ShedResult { closed: round.shed, left: self.queue.len() + unqueued + forwarded }
    }

    /// Registers a WebSocket that this node forwards to its session's node. Returns the id for `remove_forwarded`.
    pub(super) fn add_forwarded(&mut self, sid: Sid) -> usize {
        self.forwarded.insert(ForwardedWebSocket { sid, is_shed: false })
    }

    pub(super) fn remove_forwarded(&mut self, id: usize) {
        self.forwarded.try_remove(id);
    }

    /// Returns the connections with the longest queues, if this shard holds more than its share of what a shortage of
    /// memory allows. Similar queues go together, because those of one room share their bytes.
    pub(super) fn longest_queues(&mut self, env: &Env, clients: &mut Clients, now: Instant) -> Vec<ConnKey> {
        let is_due = |_: &u64| self.cut_at.is_none_or(|at| at + CUT_EVERY <= now);
        let Some(allowed) = env.context.pressure.queue_bytes_max().filter(is_due) else { return Vec::new() };
        self.cut_at = Some(now);
        let queues = || clients.iter().filter(|(_, it)| !it.shed).map(|(key, it)| (key, it.backlog_bytes()));
        let (total, longest) =
            queues().fold((0, 0), |(total, longest), (_, bytes)| (total + bytes, bytes.max(longest)));
        let allowed = allowed / env.context.shards.len() as u64;
        if total as u64 <= allowed || queue_memory(clients) <= allowed {
            return Vec::new();
        }
        let least = BEHIND_MIN.max(longest / 4 * 3);
        let keys: Vec<ConnKey> = queues().filter(|(_, bytes)| *bytes >= least).map(|(key, _)| key).collect();
        for key in &keys {
            if let Some(connection) = clients.get_mut(*key) {
                connection.shed = true;
            }
        }
        keys
    }

    /// Returns the connections to close at the current memory pressure: a share of the polling ones, idlest first, and
    /// at higher pressure a share of the lagging ones, furthest behind first.
    pub(super) fn relieve_memory(&mut self, env: &Env, clients: &Clients, now: Instant) -> Vec<(ConnKey, CloseReason)> {
        let level = env.context.pressure.level();
        if level < Level::Polling
            || self.relieved_at.is_some_and(|at| now.saturating_duration_since(at) < RELIEVE_EVERY)
        {
            return Vec::new();
        }
        self.relieved_at = Some(now);
        let (mut polling, mut lagging) = (Vec::new(), Vec::new());
        for (key, connection) in clients.iter() {
            match &connection.wire {
                _ if connection.polls() => polling.push((connection.last_input, key)),
                Some(wire) if wire.backlog_bytes() >= BEHIND_MIN => lagging.push((Reverse(wire.backlog_bytes()), key)),
                Some(_) | None => {}
            }
        }
        let mut closing: Vec<_> = first_share(polling).map(|key| (key, CloseReason::Overloaded)).collect();
        if level >= Level::Laggards {
            closing.extend(first_share(lagging).map(|key| (key, CloseReason::SlowConsumer)));
        }
        closing
    }
}

/// The memory that closing all clients with a queue would free. A broadcast that waits for many counts once.
fn queue_memory(clients: &Clients) -> u64 {
    let mut footprint = Footprint::default();
    for (_, connection) in clients.iter().filter(|(_, connection)| !connection.shed) {
        for (shared, own) in connection.session.buffered_memory() {
            footprint.add_shared(shared);
            footprint.add_own(own);
        }
        connection.wire.iter().for_each(|wire| wire.add_to(&mut footprint));
    }
    footprint.bytes()
}

/// The connections that have not been shed, each with the time of its last input.
fn not_shed(clients: &Clients) -> impl Iterator<Item = (ConnKey, u32)> {
    clients.iter().filter(|(_, connection)| !connection.shed).map(|(key, connection)| (key, connection.last_input))
}

/// The `1 / RELIEF_SHARE` of the candidates, rounded up, that have the lowest sort keys.
fn first_share<T: Ord>(mut candidates: Vec<(T, ConnKey)>) -> impl Iterator<Item = ConnKey> {
    let share = candidates.len().div_ceil(RELIEF_SHARE);
    if share > 0 {
        candidates.select_nth_unstable_by(share - 1, |(a, _), (b, _)| a.cmp(b));
    }
    candidates.into_iter().take(share).map(|(_, key)| key)
}

#[cfg(test)]
mod tests;

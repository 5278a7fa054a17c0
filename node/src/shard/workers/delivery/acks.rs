//! The acks that a shard expects for the workers' broadcasts.
//!
//! Invariant: each recipient's ack is passed on at most once, to the worker that broadcast, whichever worker owns the
//! recipient.

use std::{sync::Arc, time::Instant};

use protocol::socketio::Packet;

use crate::{
    formats::{
        conn_key::ConnKey,
        maps::{OwnMap, OwnSet},
    },
    logging::log_limit::warn_limited,
    metrics::WorkerDrop,
    shard::env::Env,
    worker::{event::Event, link::Link},
};

/// Workers count their ack ids from 0, and the HTTP API uses those above this range. Some clients read 31 bits only.
const FIRST_ID: u64 = 1 << 30;
const IDS: u64 = 1 << 29;
/// The most acks that a shard expects at a time.
const EXPECTED_MAX: usize = 1 << 20;

/// One broadcast whose acks are not all in.
pub(crate) struct Group {
    pub(crate) link: Arc<Link>,
    pub(crate) request: u32,
    pub(crate) waiting: OwnSet<ConnKey>,
    pub(crate) deadline: Instant,
}

/// The broadcasts that wait for acks, by ack id.
#[derive(Default)]
pub(crate) struct GroupAcks {
    groups: OwnMap<u64, Group>,
    serial: u64,
    expected: usize,
}

impl GroupAcks {
    /// Returns the ack id for a broadcast, and expects its acks if there is room for them.
    pub(crate) fn expect(&mut self, group: Group, env: &Env) -> u64 {
        self.serial = (self.serial + 1) % IDS;
        let id = FIRST_ID + self.serial;
        if self.expected + group.waiting.len() > EXPECTED_MAX {
            drop_acks(group.waiting.len(), "too many are outstanding (fixed limit)", env);
        } else {
            self.expected += group.waiting.len();
            self.groups.insert(id, group);
        }
        id
    }

    /// Passes on a client's ack if a broadcast waits for it, and returns whether one did.
    pub(crate) fn complete(&mut self, key: ConnKey, id: u64, ack: &Packet, env: &Env) -> bool {
        let Some(group) = self.groups.get_mut(&id) else { return false };
        if !group.waiting.remove(&key) {
            return false;
        }
        self.expected -= 1;
        // Acks use no credit, so without this check clients could make the link overflow.
        if group.link.is_congested() {
            drop_acks(1, "the worker reads its link too slowly", env);
        } else {
            group.link.queue(Event::Ack(group.request, &ack.encode()));
        }
        if group.waiting.is_empty() {
            self.groups.remove(&id);
        }
        true
    }

    /// Forgets the broadcasts that have timed out. Their workers run the same timers.
    pub(crate) fn expire(&mut self, now: Instant) {
        let expired = self.groups.extract_if(|_, group| group.deadline <= now || group.link.has_ended());
        self.expected -= expired.map(|(_, group)| group.waiting.len()).sum::<usize>();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }
}

fn drop_acks(count: usize, reason: &str, env: &Env) {
    env.context.metrics.worker_dropped.of(WorkerDrop::Ack).inc_by(count as u64);
    warn_limited!(count, reason, "dropping acks for a worker's broadcast");
}

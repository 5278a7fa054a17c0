//! What is counted once a second instead of as it changes, because counting it costs a look at every room, slot or laggard.
//!
//! Invariant: gauges that several shards share move by what changed here since they were last moved.

use std::{
    mem,
    time::{Duration, Instant},
};

use mesh::{View, slot::Census};
use prometheus_client::metrics::gauge::Gauge;
use protocol::engine::session::CloseReason;

use super::Gateway;
use crate::{metrics::SlotRole, util::clock};

/// How often.
const COUNT: Duration = Duration::from_secs(1);

/// What the shared gauges already show of this shard.
#[derive(Debug, Default)]
pub(super) struct Counted {
    next: Option<Instant>,
    rooms: i64,
    interest: i64,
    namespaces: i64,
    held: i64,
    paced: i64,
    slots: Census,
    /// When the members last changed, until every slot of this node has its second copy.
    unsettled: Option<Instant>,
}

impl Counted {
    /// Makes the next turn count: "safe to lose a node" must not outlive a change of the members.
    pub(super) fn expire(&mut self) {
        self.next = None;
    }
}

impl Gateway {
    /// The members changed: slots may change hands.
    pub(super) fn handle_view(&mut self, view: &View, now: Instant, now_ms: u64) {
        self.slots.handle_view(view, now, now_ms);
        self.counted.unsettled = Some(now);
        self.counted.expire();
    }

    /// Counts, if it is time to.
    pub(super) fn count(&mut self, now: Instant) {
        if self.counted.next.is_some_and(|next| next > now) {
            return;
        }
        self.counted.next = Some(now + COUNT);
        let size = |size: usize| i64::try_from(size).unwrap_or(i64::MAX);
        let (rooms, interest) = (size(self.rooms.count()), size(self.slots.followed_rooms()));
        self.tally.rooms += rooms - mem::replace(&mut self.counted.rooms, rooms);
        self.tally.interest += interest - mem::replace(&mut self.counted.interest, interest);
        let (namespaces, held) = (size(self.slots.namespaces()), size(self.laters.bytes()));
        let metrics = &self.context.metrics;
        metrics.namespaces.inc_by(namespaces - mem::replace(&mut self.counted.namespaces, namespaces));
        metrics.held_bytes.inc_by(held - mem::replace(&mut self.counted.held, held));
        let paced = size(self.slots.waiting_for_lanes());
        metrics.mesh_waiting_slots.inc_by(paced - mem::replace(&mut self.counted.paced, paced));
        self.count_slots();
        self.look_at_copies(now);
        self.look_at_queues();
        self.tell_emptied(now);
    }

    fn count_slots(&mut self) {
        let now = self.slots.census();
        let before = mem::replace(&mut self.counted.slots, now);
        let metrics = &self.context.metrics;
        let moved = |gauge: &Gauge, now: u32, before: u32| gauge.inc_by(i64::from(now) - i64::from(before));
        moved(metrics.slots_open.of(SlotRole::Owner), now.owned, before.owned);
        moved(metrics.slots_open.of(SlotRole::Replica), now.replica_in_sync, before.replica_in_sync);
        moved(metrics.slots_open.of(SlotRole::Syncing), now.replica_syncing, before.replica_syncing);
        moved(metrics.slots_open.of(SlotRole::Witness), now.witness, before.witness);
        moved(&metrics.slots_single_copy, now.single_copy, before.single_copy);
        self.slots.take_freezes().into_iter().for_each(|took| metrics.handover_freeze_seconds.observe(took));
    }

    /// How far second copies are behind, and how long it took to make them anew after the members changed.
    fn look_at_copies(&mut self, now: Instant) {
        let metrics = &self.context.metrics;
        let waits = self.slots.waits_since().map_or(0, |since_ms| clock::wall_ms().saturating_sub(since_ms));
        if let Some(lag) = metrics.history_replication_lag_seconds.of(usize::from(self.shard)) {
            lag.set(Duration::from_millis(waits).as_secs_f64());
        }
        // Of all shards: whichever is the last to finish says how long it took.
        if metrics.slots_single_copy.get() == 0
            && let Some(since) = self.counted.unsettled.take()
        {
            metrics.convergence_seconds.set(now.saturating_duration_since(since).as_secs_f64());
        }
    }

    /// How much waits for each client that lags, and who does not catch up. While none lags, nobody is looked at.
    fn look_at_queues(&mut self) {
        let metrics = &self.context.metrics;
        if metrics.lagging_members.get() == 0 {
            return;
        }
        let queue_bytes = self.settings.config.limits.queue_bytes.bytes();
        for (key, connection) in self.connections.iter_mut() {
            let Some(wire) = connection.wire.as_mut().filter(|wire| wire.lags()) else { continue };
            metrics.send_queue_bytes.observe(wire.behind());
            if wire.stays_behind(queue_bytes) {
                self.broken.push((key, CloseReason::SlowConsumer));
            }
        }
    }
}

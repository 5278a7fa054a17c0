//! Gauges that are sampled once a second instead of on every change, because a sample visits every room or slot.
//!
//! Invariant: all shards share the gauges, so each shard adds only the change since its own last sample.

use std::{
    mem,
    time::{Duration, Instant},
};

use mesh::slot::{Census, Slots};
use prometheus_client::metrics::gauge::Gauge;

use crate::{
    metrics::{Metrics, SlotRole},
    runtime::clock,
    shard::{counters::Tally, room::Rooms},
};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// This shard's contribution to the shared gauges at the last sample.
#[derive(Debug, Default)]
pub(super) struct Gauges {
    next_sample: Option<Instant>,
    rooms: i64,
    subscribed_rooms: i64,
    namespaces: i64,
    held_bytes: i64,
    paced_slots: i64,
    zone_unsafe: i64,
    roles: Census,
    /// When the membership last changed. Cleared when every slot of this node has its replica again.
    converging_since: Option<Instant>,
}

impl Gauges {
    /// Makes the next turn take a sample, so that the gauges do not report full replication after a membership change
    /// has ended it.
    pub(super) fn invalidate(&mut self) {
        self.next_sample = None;
    }

    /// Starts timing how long the slots take to converge after a membership change.
    pub(super) fn begin_convergence(&mut self, now: Instant) {
        self.converging_since = Some(now);
        self.invalidate();
    }

    /// Returns whether a sample is due, and if so schedules the next.
    pub(super) fn begin_sample(&mut self, now: Instant) -> bool {
        let is_due = self.next_sample.is_none_or(|next| next <= now);
        if is_due {
            self.next_sample = Some(now + SAMPLE_INTERVAL);
        }
        is_due
    }

    pub(super) fn sample_sizes(
        &mut self,
        slots: &Slots,
        rooms: &Rooms,
        held_bytes: usize,
        metrics: &Metrics,
        tally: &mut Tally,
    ) {
        tally.rooms += change(&mut self.rooms, rooms.count());
        tally.interest += change(&mut self.subscribed_rooms, slots.followed_rooms());
        metrics.namespaces.inc_by(change(&mut self.namespaces, slots.namespaces()));
        metrics.held_bytes.inc_by(change(&mut self.held_bytes, held_bytes));
        metrics.mesh_waiting_slots.inc_by(change(&mut self.paced_slots, slots.waiting_for_lanes()));
    }

    /// Samples the slots' roles, the replication lag and the time to converge.
    pub(super) fn sample_replication(&mut self, slots: &mut Slots, shard: u8, metrics: &Metrics, now: Instant) {
        let roles = slots.census();
        let before = mem::replace(&mut self.roles, roles);
        let adjust = |gauge: &Gauge, after: u32, before: u32| gauge.inc_by(i64::from(after) - i64::from(before));
        adjust(metrics.slots_open.of(SlotRole::Owner), roles.owned, before.owned);
        adjust(metrics.slots_open.of(SlotRole::Replica), roles.replica_in_sync, before.replica_in_sync);
        adjust(metrics.slots_open.of(SlotRole::Syncing), roles.replica_syncing, before.replica_syncing);
        adjust(metrics.slots_open.of(SlotRole::Witness), roles.witness, before.witness);
        adjust(&metrics.slots_single_copy, roles.single_copy, before.single_copy);
        metrics.slots_zone_unsafe.inc_by(change(&mut self.zone_unsafe, slots.zone_unsafe()));
        slots.take_freezes().into_iter().for_each(|took| metrics.handover_freeze_seconds.observe(took));
        let lag_ms = slots.waits_since().map_or(0, |since_ms| clock::wall_ms().saturating_sub(since_ms));
        if let Some(lag) = metrics.history_replication_lag_seconds.of(usize::from(shard)) {
            lag.set(Duration::from_millis(lag_ms).as_secs_f64());
        }
        // The gauge covers all shards, so the last shard to converge sets the time.
        if metrics.slots_single_copy.get() == 0
            && let Some(since) = self.converging_since.take()
        {
            metrics.convergence_seconds.set(now.saturating_duration_since(since).as_secs_f64());
        }
    }
}

/// Stores the new value and returns its difference from the last one.
fn change(last: &mut i64, value: usize) -> i64 {
    let value = i64::try_from(value).unwrap_or(i64::MAX);
    value - mem::replace(last, value)
}

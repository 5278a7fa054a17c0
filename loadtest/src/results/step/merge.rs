//! Merges the workers' latency distributions, losses and order hashes.

use std::collections::{BTreeMap, BTreeSet};

use super::{LossSecond, RampTotals};
use crate::util::stats::Latency;
use crate::worker::messages::{PublishResult, ReceiveResult};

/// Merges the workers' latency distributions of one measurement, keyed by name.
pub(super) fn series(
    arrival: &RampTotals,
    published: &[&PublishResult],
    settled: &[&ReceiveResult],
) -> BTreeMap<&'static str, Latency> {
    let mut series: BTreeMap<&'static str, Latency> = BTreeMap::new();
    let mut merge = |name, latency: &Latency| series.entry(name).or_default().merge(latency);
    for one in settled {
        merge("deliver", &one.local);
        merge("deliver", &one.remote);
        merge("local", &one.local);
        merge("remote", &one.remote);
    }
    for one in published {
        merge("publish", &one.publish);
        merge("slip", &one.slip);
    }
    merge("connect", &arrival.connect);
    merge("join", &arrival.join);
    for one in settled {
        merge("connect", &one.moves.connect);
        merge("join", &one.moves.join);
        merge("reconnect", &one.moves.reconnect);
    }
    merge("last", &last(settled));
    series
}

/// The distribution of each message's latency to its slowest member across all workers.
fn last(settled: &[&ReceiveResult]) -> Latency {
    let mut slowest: BTreeMap<u64, Vec<u32>> = BTreeMap::new();
    for (publisher, messages) in settled.iter().flat_map(|one| &one.slowest) {
        let all = slowest.entry(*publisher).or_default();
        all.resize(all.len().max(messages.len()), 0);
        all.iter_mut().zip(messages).for_each(|(all, one)| *all = (*all).max(*one));
    }
    let mut latency = Latency::default();
    // Zero marks a message that no member received.
    let received = slowest.values().flatten().filter(|microseconds| **microseconds > 0);
    received.for_each(|microseconds| latency.record_ns(u64::from(*microseconds) * 1000));
    latency
}

/// The seconds with missing deliveries, in a measurement that began at `start_s`.
pub(super) fn losses(settled: &[&ReceiveResult], start_s: f64) -> Vec<LossSecond> {
    let mut seconds = BTreeMap::new();
    for (second, undelivered) in settled.iter().flat_map(|one| &one.undelivered) {
        let sum = seconds.entry(second).or_insert(LossSecond { at_s: start_s + *second as f64, lost: 0, missed: 0 });
        sum.lost += undelivered.lost;
        sum.missed += undelivered.missed;
    }
    seconds.into_values().collect()
}

/// The highest number of distinct message orders that the members of any one room observed.
pub(super) fn orders(settled: &[&ReceiveResult]) -> u64 {
    let mut rooms: BTreeMap<u32, BTreeSet<u64>> = BTreeMap::new();
    for (room, orders) in settled.iter().flat_map(|one| &one.orders) {
        rooms.entry(*room).or_default().extend(orders.keys());
    }
    rooms.values().map(|orders| orders.len() as u64).max().unwrap_or(0)
}

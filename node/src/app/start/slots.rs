//! Builds a shard's slots from the configuration and from what the store holds.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::Context as _;
use mesh::{
    SLOTS,
    slot::{self, Resume, Slots, StoredSlot},
};
use persistence::Opened;

use crate::{
    config::Minority,
    runtime::{clock, random},
    shard::context::Context,
    state::tombstones::RoomRetention,
};

/// Builds the slots of `shard` and restores their state from the store.
pub(super) fn restore(context: &Context, opened: &Opened, shard: u8) -> anyhow::Result<Slots> {
    let mine = |slot: u16| context.shard_of_slot(slot) == shard;
    let mut stored: BTreeMap<u16, StoredSlot> = BTreeMap::new();
    for (slot, found) in opened.store.inventory().into_iter().filter(|(slot, _)| mine(*slot)) {
        stored.insert(slot, StoredSlot { last: found.last, marker: found.marker, saved: None });
    }
    let mut resume = BTreeMap::new();
    for (slot, saved) in opened.meta.iter().filter(|(slot, _)| opened.clean && mine(**slot)) {
        if context.mesh.is_some() {
            stored.entry(*slot).or_default().saved = Some(saved.clone());
        } else {
            resume.extend(Resume::from_saved(saved).map(|state| (*slot, state)));
        }
    }
    let heads = heads(opened).into_iter().filter(|(slot, _)| mine(*slot)).collect();
    let mut slots = Slots::new(slot::Config { resume, heads, ..config(context, shard)? });
    slots.restore(opened.heads.is_some().then_some(&stored));
    Ok(slots)
}

/// Builds a shard's slot configuration, without any state restored from the store.
fn config(context: &Context, shard: u8) -> anyhow::Result<slot::Config> {
    let shards = u8::try_from(context.shards.len()).unwrap_or(u8::MAX);
    let mut seed = [0; 8];
    random::fill(&mut seed).context("cannot read random bytes from the system")?;
    let settings = context.settings();
    let (history, cluster) = (&settings.config.store.history, &settings.config.cluster);
    let limits = slot::Limits {
        history_size: u32::try_from(history.size).unwrap_or(u32::MAX),
        history_ttl: history.ttl,
        retention: Some(Arc::new(RoomRetention {
            live: context.live.clone(),
            tombstones: context.tombstones.clone(),
            withheld: context.withheld.clone(),
        })),
        cold: if cluster.seeds.is_empty() { Duration::ZERO } else { slot::Limits::default().cold },
        ghost: cluster.presence_ghost,
        needs_quorum: cluster.minority == Minority::ReadOnly,
        ..slot::Limits::default()
    };
    Ok(slot::Config {
        node: context.node,
        generation: context.generation,
        shard,
        shards,
        limits,
        seed: u64::from_ne_bytes(seed),
        resume: BTreeMap::new(),
        started_ms: clock::wall_ms(),
        heads: BTreeMap::new(),
    })
}

/// Returns, per slot, the offset from which a new epoch continues: the highest that the store has held. If the disk
/// cannot be read yet, the Unix time in microseconds is used instead. No slot's offsets reach that value, and it stays
/// below 2^53 until the year 2255.
fn heads(opened: &Opened) -> BTreeMap<u16, u64> {
    let unknown = || (0..SLOTS).map(|slot| (slot, clock::wall_ms().saturating_mul(1_000))).collect();
    opened.heads.clone().unwrap_or_else(unknown)
}

//! Measures this node's load for cluster reports.
//!
//! Invariant: a value that cannot be read is 0, and nothing here blocks.

use mesh::wire::request::Load;

use crate::{
    api::LoadReport,
    metrics::{Counts, Label as _, Path, Source, process},
    shard::context::Context,
};

/// Measures this node's current load.
pub(crate) fn load(context: &Context) -> Load {
    let metrics = &context.metrics;
    let process = process::read().ok();
    let mut delivery_times = Counts::default();
    for path in Path::ALL {
        let counts = metrics.delivery_seconds.of(*path).counts();
        delivery_times.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
    }
    let own = Source::ALL.iter().filter(|source| **source != Source::Mesh);
    Load {
        uptime_s: context.health.uptime(crate::util::clock::now()).as_secs(),
        published: own.map(|source| metrics.events_published.of(*source).get()).sum(),
        delivered: metrics.deliveries.get(),
        delivery_times,
        lagging: u64::try_from(metrics.lagging_members.get()).unwrap_or(0),
        cpu_ms: process.as_ref().map_or(0, |process| process.cpu_ms),
        memory: process.as_ref().map_or(0, |process| process.resident_bytes),
        files: process.map_or((0, 0), |process| (process.open_fds.unwrap_or(0), process.max_fds.unwrap_or(0))),
    }
}

/// Converts a load measurement to its admin API form.
pub(super) fn report(load: &Load) -> LoadReport {
    let Load { uptime_s, published, delivered, delivery_times, lagging, cpu_ms, memory, files: (files, files_max) } =
        *load;
    LoadReport {
        uptime_s,
        published,
        delivered,
        delivery_times,
        lagging,
        cpu_ms,
        memory_bytes: memory,
        files,
        files_max,
    }
}

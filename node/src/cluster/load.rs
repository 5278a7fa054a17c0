//! Measures this node's load for cluster reports.
//!
//! Invariant: a value that cannot be read is 0, and nothing here blocks.

use mesh::wire::request::Load;

use crate::{
    api::LoadReport,
    metrics::{Counts, Label as _, Path, Source},
    platform,
    shard::context::Context,
};

pub(crate) fn load(context: &Context) -> Load {
    let metrics = &context.metrics;
    let process = platform::process_stats();
    let mut delivery_times = Counts::default();
    for path in Path::ALL {
        let counts = metrics.delivery_seconds.of(*path).counts();
        delivery_times.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
    }
    let own = Source::ALL.iter().filter(|source| **source != Source::Mesh);
    Load {
        uptime_s: context.health.uptime(crate::runtime::clock::now()).as_secs(),
        published: own.map(|source| metrics.events_published.of(*source).get()).sum(),
        delivered: metrics.deliveries.get(),
        delivery_times,
        lagging: u64::try_from(metrics.lagging_members.get()).unwrap_or(0),
        cpu_ms: process.cpu_ms.unwrap_or(0),
        memory: process.resident_bytes.unwrap_or(0),
        files: process.open_files.zip(platform::open_file_limit()).unwrap_or((0, 0)),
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

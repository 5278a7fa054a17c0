//! The standard Prometheus `process_*` metrics and the heap size, read from the kernel and the allocator at each
//! scrape.
//!
//! Invariants: a value that cannot be read is omitted. Reading takes none of the node's locks.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::platform;

/// The collector of the metrics that describe the process.
#[derive(Debug)]
pub(super) struct Process;

#[expect(clippy::cast_precision_loss, reason = "these counts stay far below 2^53")]
pub(super) fn float(number: u64) -> f64 {
    number as f64
}

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let stats = platform::process_stats();
        let mut put = |name: &str, help: &str, metric: &dyn EncodeMetric| {
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        if let Some(ms) = stats.cpu_ms {
            put("process_cpu_seconds", "CPU time used", &ConstCounter::new(float(ms) / 1_000.0))?;
        }
        if let Some(ms) = stats.start_time_ms {
            put(
                "process_start_time_seconds",
                "Start of the process, Unix time",
                &ConstGauge::new(float(ms) / 1_000.0),
            )?;
        }
        for (name, help, value) in [
            ("process_resident_memory_bytes", "Resident memory", stats.resident_bytes),
            ("process_virtual_memory_bytes", "Virtual memory", stats.virtual_bytes),
            ("process_threads", "Threads", stats.threads),
            ("process_open_fds", "Open file descriptors", stats.open_files),
            ("process_max_fds", "Limit of open file descriptors", platform::open_file_limit()),
            ("starling_heap_allocated_bytes", "Heap memory in use", platform::heap_stats().map(|heap| heap.allocated)),
        ] {
            if let Some(value) = value {
                put(name, help, &ConstGauge::new(value))?;
            }
        }
        Ok(())
    }
}

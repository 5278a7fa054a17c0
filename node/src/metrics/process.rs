//! The standard Prometheus `process_*` metrics, read from the kernel at each scrape.
//!
//! Invariants: a value that cannot be read is omitted. Reading takes none of the node's locks.

use procfs::process::LimitValue;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

/// The collector of the `process_*` metrics, which reads `/proc/self`.
#[derive(Debug)]
pub(super) struct Process;

/// One sample of the process's statistics.
pub(crate) struct ProcessStats {
    /// Processor time in milliseconds.
    pub(crate) cpu_ms: u64,
    start_time_seconds: f64,
    pub(crate) resident_bytes: u64,
    virtual_bytes: u64,
    threads: i64,
    pub(crate) open_fds: Option<u64>,
    pub(crate) max_fds: Option<u64>,
}

pub(crate) fn read() -> procfs::ProcResult<ProcessStats> {
    let process = procfs::process::Process::myself()?;
    let stat = process.stat()?;
    let seconds = |ticks: u64| float(ticks) / float(procfs::ticks_per_second());
    let max_fds = process.limits().ok().and_then(|limits| match limits.max_open_files.soft_limit {
        LimitValue::Value(limit) => Some(limit),
        LimitValue::Unlimited => None,
    });
    Ok(ProcessStats {
        cpu_ms: (stat.utime + stat.stime).saturating_mul(1_000) / procfs::ticks_per_second().max(1),
        start_time_seconds: float(procfs::boot_time_secs()?) + seconds(stat.starttime),
        resident_bytes: stat.rss.saturating_mul(procfs::page_size()),
        virtual_bytes: stat.vsize,
        threads: stat.num_threads,
        open_fds: process.fd_count().ok().and_then(|count| u64::try_from(count).ok()),
        max_fds,
    })
}

/// The number of datagrams to this port that the kernel dropped, in this network namespace; 0 if unavailable.
pub(crate) fn udp_drops(port: u16) -> u64 {
    let tables = ["/proc/thread-self/net/udp", "/proc/thread-self/net/udp6"];
    tables.iter().filter_map(|table| std::fs::read_to_string(table).ok()).map(|table| drops(&table, port)).sum()
}

/// Sums the drops for `port` in a `/proc/net/udp` table. The second field is the local address in hexadecimal, and the
/// last is the drop count.
fn drops(table: &str, port: u16) -> u64 {
    let sockets = table.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let (_, at) = words.nth(1)?.rsplit_once(':')?;
        let dropped = words.next_back()?.parse::<u64>().ok()?;
        (u16::from_str_radix(at, 16) == Ok(port)).then_some(dropped)
    });
    sockets.sum()
}

#[expect(clippy::cast_precision_loss, reason = "these counts stay far below 2^53")]
pub(super) fn float(number: u64) -> f64 {
    number as f64
}

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let Ok(reading) = read() else { return Ok(()) };
        let mut put = |name: &str, help: &str, metric: &dyn EncodeMetric| {
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        put("process_cpu_seconds", "CPU time used", &ConstCounter::new(float(reading.cpu_ms) / 1_000.0))?;
        let start = ConstGauge::new(reading.start_time_seconds);
        put("process_start_time_seconds", "Start of the process, Unix time", &start)?;
        put("process_resident_memory_bytes", "Resident memory", &ConstGauge::new(reading.resident_bytes))?;
        put("process_virtual_memory_bytes", "Virtual memory", &ConstGauge::new(reading.virtual_bytes))?;
        put("process_threads", "Threads", &ConstGauge::new(reading.threads))?;
        if let Some(open) = reading.open_fds {
            put("process_open_fds", "Open file descriptors", &ConstGauge::new(open))?;
        }
        if let Some(max) = reading.max_fds {
            put("process_max_fds", "Limit of open file descriptors", &ConstGauge::new(max))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_drops_for_the_given_port_are_counted() {
        let table = "   sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode ref pointer drops\n\
            \x20 84: 0100007F:0BBA 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 183231 2 0000 7\n\
            \x20 85: 00000000:0BBA 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 183232 2 0000 2\n\
            \x20 86: 0100007F:0BBB 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 183233 2 0000 9\n";
        assert_eq!([3002, 3003, 3004].map(|port| drops(table, port)), [9, 9, 0]);
    }
}

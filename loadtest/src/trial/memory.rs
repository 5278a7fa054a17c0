//! Samples the memory of the server and of the kernel's TCP buffers during a trial.

use std::time::Duration;

use super::TrialError;
use crate::monitor::server::Servers;

/// Interval at which memory is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// The server's peak resident memory over the next `time`, in MiB.
pub(super) async fn peak_rss_mib(server: &Servers, time: Duration) -> Result<f64, TrialError> {
    sample_peak_mib(time, || Ok(server.usage()?.unwrap_or_default().rss_bytes)).await
}

/// Kernel memory of all TCP sockets. It is not part of any process's resident memory, but counts towards container
/// limits.
pub(super) fn kernel_bytes() -> std::io::Result<u64> {
    let text = std::fs::read_to_string("/proc/net/sockstat")?;
    let pages = text.lines().find_map(|line| line.strip_prefix("TCP:")?.split_once(" mem ")?.1.parse::<u64>().ok());
    Ok(pages.ok_or_else(|| std::io::Error::other("/proc/net/sockstat does not list TCP memory"))? * procfs::page_size())
}

/// The peak of `bytes` over the next `time`, in MiB.
pub(super) async fn sample_peak_mib(
    time: Duration,
    bytes: impl Fn() -> Result<u64, TrialError>,
) -> Result<f64, TrialError> {
    let end = tokio::time::Instant::now() + time;
    let mut most = 0.0_f64;
    while tokio::time::Instant::now() < end {
        most = most.max(bytes()? as f64 / f64::from(1 << 20));
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
    Ok(most)
}

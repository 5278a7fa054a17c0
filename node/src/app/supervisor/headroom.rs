//! Keeps a reload within the memory of its container or machine, where the kernel would otherwise kill any process.
//!
//! Invariant: memory that cannot be read counts as sufficient.

use std::time::Duration;

use tokio::time::sleep;

use crate::platform::{self, MemoryGauge, SharedMemory};

const MIB: u64 = 1 << 20;
/// A reload leaves a tenth of the limit free, and at most this many bytes.
const RESERVE_MAX: u64 = 64 * MIB;
/// A process that starts can fill about a megabyte in a millisecond.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

/// The memory that is left for new processes.
pub(super) struct Headroom(MemoryGauge);

impl Headroom {
    pub(super) fn new() -> Headroom {
        let mut gauge = MemoryGauge::default();
        gauge.locate();
        Headroom(gauge)
    }

    /// The bytes that are available beyond the reserve.
    fn bytes(&self) -> Option<u64> {
        let SharedMemory { limit, available } = self.0.read()?;
        // Only a machine is sure to swap. Most containers may not.
        let swap = platform::free_swap().filter(|_| platform::total_memory() == Some(limit)).unwrap_or(0);
        Some(available.saturating_add(swap).saturating_sub((limit / 10).min(RESERVE_MAX)))
    }

    /// Fails with the reason unless `needed` bytes are left.
    pub(super) fn require(&self, needed: u64) -> Result<(), String> {
        let Some(left) = self.bytes().filter(|left| *left < needed) else { return Ok(()) };
        Err(format!(
            "the new version needs about {} MiB of memory beside the old one, and {} MiB are left",
            needed.div_ceil(MIB),
            left / MIB
        ))
    }

    /// Completes when nothing is left but the reserve.
    pub(super) async fn exhausted(&self) {
        while self.bytes() != Some(0) {
            sleep(SAMPLE_INTERVAL).await;
        }
    }
}

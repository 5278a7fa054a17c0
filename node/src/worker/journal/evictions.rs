//! The logs that a full journal has dropped, so that only the sessions which need one of them fail.
//!
//! Invariant: memory is bounded. An eviction that is forgotten is returned to the caller, and then counts for all logs.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::formats::positions::Positions;

/// Their hashes take 16 MiB.
const LOGS_MAX: usize = 2 << 20;
/// A lookup searches every eviction.
const EVICTIONS_MAX: usize = 1_024;

/// The logs that were dropped together.
#[derive(Debug, Serialize, Deserialize)]
struct Eviction {
    /// Their sorted hashes.
    logs: Box<[u64]>,
    /// For each source, the last position that any of them held.
    dropped: Positions,
    /// All their entries were older than this.
    before_us: u64,
}

/// Oldest first.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Evictions(VecDeque<Eviction>);

impl Evictions {
    pub(super) fn push(&mut self, mut logs: Vec<u64>, dropped: Positions, before_us: u64) {
        if !dropped.is_empty() {
            logs.sort_unstable();
            self.0.push_back(Eviction { logs: logs.into(), dropped, before_us });
        }
    }

    /// The positions up to which the log with this hash may have lost entries.
    pub(super) fn of(&self, log: u64) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().filter(move |it| it.logs.binary_search(&log).is_ok()).flat_map(|it| it.dropped.iter())
    }

    /// Forgets the evictions beyond the bounds, and those of entries from before `before_us`. Returns their positions.
    pub(super) fn forget(&mut self, before_us: u64) -> Positions {
        let mut logs: usize = self.0.iter().map(|it| it.logs.len()).sum();
        let (mut count, mut forgotten) = (self.0.len(), Positions::default());
        self.0.retain(|eviction| {
            let stays = logs <= LOGS_MAX && count <= EVICTIONS_MAX && eviction.before_us > before_us;
            if !stays {
                (logs, count) = (logs - eviction.logs.len(), count - 1);
                forgotten.merge(&eviction.dropped);
            }
            stays
        });
        forgotten
    }
}

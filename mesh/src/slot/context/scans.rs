//! The scans of this node's store that are in progress, each with its purpose.
//!
//! Invariant: a merge never receives a page that was read for an earlier merge of the same slot.

use std::collections::HashMap;

use super::outputs::Outputs;
use crate::slot::Output;

/// Frames of one merge have names of their own up to two to this.
const MERGE_BITS: u32 = 32;

/// What a scan of the store is for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scanner {
    /// A replica's request for a slot, by the driver's id for it.
    Peer(u64, u16),
    /// This node sends its frames of the slot to the owner of another lineage.
    Merge(u16),
    /// This node starts a lineage and must recognize the publishes that it already has.
    Recall(u16),
}

/// The running scans of one shard.
#[derive(Debug, Default)]
pub(crate) struct Scans {
    /// By the id of their `Output::Scan`.
    running: HashMap<u64, Scanner>,
    /// How often this life brought frames from one lineage to another.
    merges: u64,
}

impl Scans {
    /// Requests the page of a slot that follows the cursor `after`.
    pub(crate) fn start(&mut self, slot: u16, after: u64, scanner: Scanner, outputs: &mut Outputs) {
        let scan = outputs.next_id();
        self.running.insert(scan, scanner);
        outputs.push_back(Output::Scan { scan, slot, after });
    }

    /// Takes the purpose of a scan that the store has answered; `None` if the scan was cancelled.
    pub(crate) fn finish(&mut self, scan: u64) -> Option<Scanner> {
        self.running.remove(&scan)
    }

    pub(crate) fn len(&self) -> usize {
        self.running.len()
    }

    /// Names for what is brought next that nothing had before. What is being read for an earlier merge is of no use any more.
    pub(crate) fn merge_base(&mut self, number: u16) -> u64 {
        self.running.retain(|_, scanner| !matches!(scanner, Scanner::Merge(slot) if *slot == number));
        self.merges += 1;
        self.merges << MERGE_BITS
    }
}

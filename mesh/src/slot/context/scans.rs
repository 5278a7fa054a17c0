//! The scans of this node's store that are in progress, each with its purpose.
//!
//! Invariant: a merge never receives a page that was read for an earlier merge of the same slot.

use std::collections::HashMap;

use super::outputs::Outputs;
use crate::slot::{api::Output, log::MERGE_BITS};

/// The purpose of a store scan, which determines where its result goes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ScanPurpose {
    /// Serves a replica's backfill request: the driver's id for the request, and the slot.
    Peer(u64, u16),
    /// This node sends its frames of the slot to the owner of another epoch.
    Merge(u16),
    /// This node starts an epoch and must recognize the publishes that it already has.
    Recovery(u16),
    /// This standalone node reads the ids of the publishes from before its start.
    Ids(u16),
    /// This node checks the order of the slot's history.
    Sort(u16),
    /// A backup, a restore or an edit reads the slot.
    Page(u16),
}

/// The running scans of one shard.
#[derive(Debug, Default)]
pub(crate) struct Scans {
    /// The purpose of each running scan, by the id in its `Output::Scan`.
    running: HashMap<u64, ScanPurpose>,
    /// The number of merges that this process has started.
    merges: u64,
}

impl Scans {
    /// Requests the page of a slot that follows the cursor `after`, and returns the id of the scan.
    pub(crate) fn start(&mut self, slot: u16, after: u64, purpose: ScanPurpose, outputs: &mut Outputs) -> u64 {
        let scan = outputs.next_id();
        self.running.insert(scan, purpose);
        outputs.push_back(Output::Scan { scan, slot, after });
        scan
    }

    /// Takes the purpose of a scan that the store has answered; `None` if the scan was cancelled.
    pub(crate) fn finish(&mut self, scan: u64) -> Option<ScanPurpose> {
        self.running.remove(&scan)
    }

    pub(crate) fn len(&self) -> usize {
        self.running.len()
    }

    /// Allocates an unused range of publish sequence numbers for a new epoch merge and returns its start. Cancels the
    /// slot's scans for earlier merges.
    pub(crate) fn merge_base(&mut self, number: u16) -> u64 {
        self.running.retain(|_, purpose| !matches!(purpose, ScanPurpose::Merge(slot) if *slot == number));
        self.merges += 1;
        self.merges << MERGE_BITS
    }
}

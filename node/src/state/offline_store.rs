//! Opens a store without running a node.
//!
//! Invariants: no message is evicted for age or size while the store is open here. A store that was closed cleanly is
//! closed cleanly again, and every slot resumes where it stopped. Otherwise no slot resumes, because messages may be
//! missing.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use persistence::{Config, Cursor, Kind, Record, ScanPage, Status, Store};

use super::repair;
use crate::runtime::clock;

const FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
/// Approximate bytes read from the store at a time.
const PAGE_BYTES: usize = 1 << 20;
/// An import pauses while more than this many bytes wait in the store's write queue.
const QUEUED_BYTES_MAX: usize = 8 << 20;
/// Pause between attempts while the store's queue is full.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
const RETRIES: u32 = 3_000;

/// A store that a command has opened without running a node.
pub(crate) struct OfflineStore {
    store: Store,
    /// The highest offset that each slot has ever held.
    pub(crate) heads: BTreeMap<u16, u64>,
    /// The state from which each slot resumes at the next start. Empty unless the store was closed cleanly (`clean`).
    pub(crate) states: BTreeMap<u16, Bytes>,
    pub(crate) clean: bool,
}

impl OfflineStore {
    pub(crate) fn open(dir: &Path) -> anyhow::Result<OfflineStore> {
        let config = Config { retention: FOREVER, max_bytes: u64::MAX, ..Config::new(dir) };
        let opened = persistence::open(Kind::Sled(config), clock::wall_ms())?;
        if let Status::Degraded(reason) = opened.store.status() {
            anyhow::bail!("the store in {} cannot be used: {reason}", dir.display());
        }
        if let Some(aside) = opened.quarantined {
            anyhow::bail!("the store was damaged or of another version; it is now in {}", aside.display());
        }
        let clean = opened.clean;
        let states = if clean { opened.meta } else { BTreeMap::new() };
        Ok(OfflineStore { store: opened.store, heads: opened.heads.unwrap_or_default(), states, clean })
    }

    /// Whether opening had to rebuild the store, which may then lack messages.
    pub(crate) fn was_rebuilt(&self) -> bool {
        self.store.was_rebuilt()
    }

    /// Visits every intact message once, by slot and offset, and returns the number of damaged messages. Messages next
    /// to damaged ones carry a notice of the loss.
    pub(crate) fn scan(&self, mut visit: impl FnMut(Record) -> anyhow::Result<()>) -> anyhow::Result<u64> {
        let mut damaged = 0;
        let mut next = Some(Cursor::default());
        while let Some(after) = next {
            let mut page = self.page(after)?;
            for records in page.records.chunk_by_mut(|a, b| a.slot == b.slot) {
                repair::note_losses(records, &self.store.damaged(records[0].slot));
            }
            damaged += page.damaged;
            next = page.next;
            page.records.into_iter().try_for_each(&mut visit)?;
        }
        Ok(damaged)
    }

    fn page(&self, after: Cursor) -> anyhow::Result<ScanPage> {
        let (reply, answer) = mpsc::sync_channel(1);
        // If the receiver is gone, the page is no longer needed.
        self.store.scan(|_| true, after, PAGE_BYTES, move |page| drop(reply.send(page)))?;
        Ok(answer.recv().context("the store stopped unexpectedly")??)
    }

    pub(crate) fn append(&self, records: &[Record]) -> anyhow::Result<()> {
        self.wait_for_space()?;
        Ok(self.store.append(records.to_vec())?)
    }

    pub(crate) fn forget(&self, slot: u16, room: &Bytes) -> anyhow::Result<()> {
        self.wait_for_space()?;
        Ok(self.store.forget(slot, room.clone())?)
    }

    /// Waits while the store's queue is full.
    fn wait_for_space(&self) -> anyhow::Result<()> {
        for _ in 0..RETRIES {
            if self.store.queued_bytes() <= QUEUED_BYTES_MAX {
                return Ok(());
            }
            std::thread::sleep(RETRY_PAUSE);
        }
        anyhow::bail!("timed out waiting for the disk to accept more writes")
    }

    /// Saves the resume states and closes the store.
    pub(crate) fn close(self) -> anyhow::Result<()> {
        for (slot, state) in &self.states {
            self.store.put_meta(*slot, state.clone())?;
        }
        self.store.close().context("the store was not closed cleanly: its rooms get new epochs")
    }
}

//! Opens the disk of a store, at the start and again after a failure, and rebuilds it if it is damaged.
//!
//! Invariants:
//! - A store whose segments are of the current schema is never quarantined. A slow, full or read-only disk, a held
//!   lock and a newer schema never lead to a quarantine either.
//! - A reopen continues from the checkpoint in memory and cuts the log after the last durable frame. Later writes are
//!   still queued and are written again, because a failed sync leaves their state on disk unknown.
//! - If durable writes are missing at a reopen, the store reports a loss and drops its markers.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, atomic::AtomicU64},
};

use bytes::Bytes;

use crate::{
    SlotInventory,
    budget::Budget,
    checkpoint::{Checkpoint, Run, SlotState},
    disk::Disk,
    error::Fault,
    index::Index,
    recovery::Recovery,
    salvage, scrub,
    volume::{CATALOG_FREE_BYTES, Location},
    watchdog::Watchdog,
};

/// A catalog that returns I/O errors at this many opens in a row is rebuilt.
const CATALOG_ATTEMPTS: u32 = 4;

/// The state that a failed session passes to the next one.
struct Previous {
    checkpoint: Arc<Checkpoint>,
    /// The frame after the last durable one.
    end_frame: u64,
    next_segment: u64,
    heads: BTreeMap<u16, u64>,
}

/// The state that was found on disk at an open.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) clean: bool,
    pub(crate) heads: BTreeMap<u16, u64>,
    pub(crate) meta: BTreeMap<u16, Bytes>,
    pub(crate) inventory: BTreeMap<u16, SlotInventory>,
}

/// How an open lost some or all of the store's content.
#[derive(Debug)]
pub(crate) enum Loss {
    Quarantined(PathBuf),
    Deleted,
    Rebuilt,
}

/// Opens one store for one run, as often as necessary.
pub(crate) struct Opener {
    location: Box<dyn Location>,
    budget: Budget,
    progress: Arc<AtomicU64>,
    /// Fixed by the first attempt, whether it succeeds or not.
    generation: Option<u64>,
    previous: Option<Previous>,
    loss: Option<Loss>,
    catalog_errors: u32,
}

impl Opener {
    pub(crate) fn new(location: Box<dyn Location>, budget: Budget, progress: Arc<AtomicU64>) -> Opener {
        Opener { location, budget, progress, generation: None, previous: None, loss: None, catalog_errors: 0 }
    }

    /// The generation of this run.
    pub(crate) fn generation(&mut self, now_ms: u64) -> u64 {
        *self.generation.get_or_insert_with(|| self.location.read_generation().next(0, now_ms))
    }

    /// Takes the data loss of the last open attempt, which is reported even if that attempt then failed.
    pub(crate) fn take_loss(&mut self) -> Option<Loss> {
        self.loss.take()
    }

    /// Records where a session ended, for the next open.
    pub(crate) fn remember(&mut self, index: &Index, checkpoint: Arc<Checkpoint>, end_frame: u64) {
        let (next_segment, heads) = (index.segments().next_id(), index.heads());
        self.previous = Some(Previous { checkpoint, end_frame, next_segment, heads });
    }

    /// Loads the store and makes the generation of this run durable.
    pub(crate) fn open(&mut self, now_ms: u64) -> Result<(Disk, Found), Fault> {
        let (disk, run, meta) = match self.load(false) {
            Err(Fault::Damaged(reason)) => {
                let path = self.location.quarantine()?;
                tracing::error!(reason, quarantine = %path.display(), "the store is damaged and was moved aside, starting empty");
                self.lose(Loss::Quarantined(path));
                self.load(true)?
            }
            loaded => loaded?,
        };
        let next = || self.location.read_generation().next(run.generation, now_ms);
        let generation = self.generation.unwrap_or_else(next).max(run.generation);
        disk.expire(now_ms)?;
        scrub::verify_newest(&disk)?;
        let mut index = disk.index()?;
        if self.previous.is_none() {
            index.remove_metas();
        }
        let found = Found { clean: run.clean, heads: index.heads(), meta, inventory: inventory(&index) };
        drop(index);
        self.generation = Some(generation);
        let begun =
            disk.begin(Run { generation, clean: false }).and_then(|()| self.location.write_generation(generation));
        if let (Err(_), Some(previous)) = (&begun, &mut self.previous) {
            // The attempt may have saved a checkpoint and deleted segments that the one before lists.
            previous.checkpoint = disk.abandon().1;
        }
        begun?;
        Ok((disk, found))
    }

    /// Loads the segments without writing anything, to serve reads while the disk is full. sled cannot open the catalog
    /// without writing.
    pub(crate) fn open_read_only(&mut self) -> Result<Disk, Fault> {
        let (volume, watchdog) = (self.location.attach()?, Watchdog::default());
        let index = salvage::rebuild(&Recovery::new(&*volume, &watchdog)?, &Checkpoint::default(), 0)?;
        Ok(Disk::new(volume, watchdog, self.budget, Arc::default(), index))
    }

    /// Returns the disk, the run that last used it, and the values of `put_meta` that an earlier run left.
    fn load(&mut self, is_new: bool) -> Result<(Disk, Run, BTreeMap<u16, Bytes>), Fault> {
        let (volume, watchdog) = (self.location.attach()?, Watchdog::new(Arc::clone(&self.progress)));
        if volume.free_bytes()? < CATALOG_FREE_BYTES {
            return Err(Fault::Full);
        }
        let recovery = Recovery::new(&*volume, &watchdog)?;
        let held_files = |it: &Previous| !it.checkpoint.segments.is_empty() || it.end_frame > it.checkpoint.next_frame;
        if !recovery.has_files() && self.previous.as_ref().is_some_and(held_files) {
            tracing::error!("the files of the store were deleted, starting empty");
            self.lose(Loss::Deleted);
        }
        let (mut checkpoint, mut next_segment) = (Arc::default(), 0);
        let loaded = if let Some(previous) = &self.previous {
            (checkpoint, next_segment) = (Arc::clone(&previous.checkpoint), previous.next_segment);
            recovery.load(&checkpoint, Some(previous.end_frame), next_segment)
        } else {
            self.read_catalog(recovery.has_files()).and_then(|found| {
                checkpoint = Arc::new(found);
                if !is_new {
                    self.location.read_generation().check(checkpoint.run.generation)?;
                }
                recovery.load(&checkpoint, None, 0)
            })
        };
        let (index, run) = match loaded {
            Err(Fault::Damaged(reason)) if recovery.has_files() => {
                tracing::error!(reason, "the store is damaged and is rebuilt from its segments");
                self.loss = Some(Loss::Rebuilt);
                let index = salvage::rebuild(&recovery, &self.with_heads(&checkpoint), next_segment)?;
                (index, Run { clean: false, ..checkpoint.run })
            }
            loaded => (loaded?, checkpoint.run),
        };
        let meta = if self.previous.is_none() { recovery.metas(&index)? } else { BTreeMap::new() };
        Ok((Disk::new(volume, watchdog, self.budget, checkpoint, index), run, meta))
    }

    fn read_catalog(&mut self, has_segments: bool) -> Result<Checkpoint, Fault> {
        let found = self.location.checkpoint();
        let is_unreadable = matches!(&found, Err(fault @ Fault::Io(_)) if !fault.is_full());
        self.catalog_errors = if is_unreadable { self.catalog_errors + 1 } else { 0 };
        match found {
            Ok(found) if has_segments && found.run.generation == 0 => {
                Err(Fault::Damaged("its catalog is missing".to_owned()))
            }
            Err(fault) if has_segments && self.catalog_errors >= CATALOG_ATTEMPTS => {
                Err(Fault::Damaged(format!("its catalog cannot be read: {fault}")))
            }
            found => found,
        }
    }

    /// Adds to a checkpoint how far the failed session had come, so that no offset or frame number is used again.
    fn with_heads(&self, checkpoint: &Checkpoint) -> Checkpoint {
        let mut checkpoint = checkpoint.clone();
        if let Some(previous) = &self.previous {
            checkpoint.next_frame = checkpoint.next_frame.max(previous.end_frame);
            previous.heads.iter().for_each(|(slot, head)| checkpoint.slots.entry(*slot).or_default().head = *head);
        }
        checkpoint
    }

    /// Continues from an empty store that still knows which offsets the slots have used.
    fn lose(&mut self, loss: Loss) {
        self.loss = Some(loss);
        if let Some(previous) = &mut self.previous {
            let trimmed =
                |(slot, head): (&u16, &u64)| (*slot, SlotState { head: *head, trimmed: *head, ..SlotState::default() });
            let slots = previous.heads.iter().map(trimmed).collect();
            let (next_frame, tail) = (previous.end_frame, previous.next_segment);
            previous.checkpoint = Arc::new(Checkpoint { next_frame, tail, slots, ..Checkpoint::default() });
        }
    }
}

fn inventory(index: &Index) -> BTreeMap<u16, SlotInventory> {
    let held = index.slots().iter().filter(|slot| slot.entries().last().is_some() || slot.state().marker.is_some());
    held.map(|slot| {
        let last = slot.entries().last().map_or(0, |entry| entry.n);
        (slot.number(), SlotInventory { last, marker: slot.state().marker.clone() })
    })
    .collect()
}

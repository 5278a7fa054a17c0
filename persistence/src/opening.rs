//! Opens the disk of a store, at the start and again after a failure, and quarantines it if it cannot be trusted.
//!
//! Invariants:
//! - Only damage leads to a quarantine. A slow, full or read-only disk, a held lock and a newer schema never do.
//! - A reopen continues from the checkpoint in memory and cuts the log after the last durable frame. Later writes are
//!   still queued and are written again, because a failed sync leaves their state on disk unknown.
//! - If durable writes are missing at a reopen, the store starts empty rather than continue after a gap.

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
    volume::{CATALOG_FREE_BYTES, Location},
    watchdog::Watchdog,
};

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

/// How an open lost the store's content.
#[derive(Debug)]
pub(crate) enum Loss {
    Quarantined(PathBuf),
    Deleted,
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
}

impl Opener {
    pub(crate) fn new(location: Box<dyn Location>, budget: Budget, progress: Arc<AtomicU64>) -> Opener {
        Opener { location, budget, progress, generation: None, previous: None, loss: None }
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
        let (checkpoint, index, meta) =
            if let Some(Previous { checkpoint, end_frame, next_segment, .. }) = &self.previous {
                (Arc::clone(checkpoint), recovery.load(checkpoint, Some(*end_frame), *next_segment)?, BTreeMap::new())
            } else {
                let checkpoint = self.location.checkpoint()?;
                if checkpoint.run.generation == 0 && recovery.has_files() {
                    return Err(Fault::Damaged("its catalog is missing".to_owned()));
                }
                if !is_new {
                    self.location.read_generation().check(checkpoint.run.generation)?;
                }
                let index = recovery.load(&checkpoint, None, 0)?;
                let meta = recovery.metas(&index)?;
                (Arc::new(checkpoint), index, meta)
            };
        let run = checkpoint.run;
        Ok((Disk::new(volume, watchdog, self.budget, checkpoint, index), run, meta))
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

//! Migrates a store of schema 2 or 3, in which sled held numbered blocks of records in one tree per time interval.
//!
//! Invariants:
//! - The old store gets the same verification as its own version ran at every open: no block and no sync may be
//!   missing.
//! - Its content is only read. The generation, the clean flag and the values of `put_meta` carry over, so rooms keep
//!   their epochs.
//! - Memory is bounded. sled's page cache evicts almost nothing during a scan, so the database is reopened regularly.

pub(crate) mod format;
#[cfg(test)]
mod tests;

use std::{fs, io, ops::ControlFlow, path::Path, sync::Arc};

use self::format::{Journal, Ledger};
use crate::{
    budget::Budget,
    checkpoint::{Checkpoint, Run},
    codec::Input,
    disk::Disk,
    error::Fault,
    index::Index,
    queue::BATCH_BYTES,
    schema,
    sled_engine::{Database, Options},
    volume::{Volume, WRITE_FREE_BYTES},
    watchdog::Watchdog,
    write::Write,
};

/// The file beside the database that counts its syncs.
pub(crate) const SYNC_COUNT_FILE: &str = "synced";
const JOURNAL_FILES: [&str; 2] = ["journal-0", "journal-1"];
/// The tree and key of the seal: a row with the sync count, the last synced block and a checksum of the ledger.
const SEAL: &str = "seal";
/// A block is stored in pieces of this size, and ends with a shorter one.
const PIECE_BYTES: usize = 9 * 1024;
/// The database is reopened after this many bytes have been read.
const REOPEN_BYTES: usize = if cfg!(test) { 256 * 1024 } else { 32 * 1024 * 1024 };

/// Copies the content of `old` into the empty `volume`, durably.
pub(crate) fn migrate(old: Database, options: Options, volume: Arc<dyn Volume>, budget: Budget) -> Result<(), Fault> {
    let dir = old.dir().to_path_buf();
    let (ledger, last_synced) = read_ledger(&old)?;
    let empty = Checkpoint::default();
    let index = Index::new(&empty, empty.tail);
    let disk = Disk::new(volume, Watchdog::default(), budget, Arc::new(empty), index);
    let mut output = Output { disk, batch: Vec::new(), bytes: 0 };

    output.extend(ledger.trimmed.iter().map(|(slot, n)| Write::Trimmed(*slot, *n)))?;
    let last_block = copy_blocks(old, options, ledger.dropped, &mut output)?;
    if last_block < last_synced {
        return Err(Fault::Damaged(format!("the blocks after {last_block} are missing")));
    }
    // The blocks may already contain some of the journal's writes. That is harmless, because writes are idempotent.
    let journals = JOURNAL_FILES.iter().map(|name| Ok(Journal::decode(&read_optional(&dir.join(name))?)));
    let journal = journals.collect::<io::Result<Vec<_>>>()?.into_iter().max_by_key(|journal| journal.turn);
    let waiting = journal.unwrap_or_default().entries.into_iter().filter(|(after, _)| *after >= last_synced);
    output.extend(waiting.flat_map(|(_, writes)| writes))?;
    output.extend(ledger.meta.into_iter().map(|(slot, value)| Write::meta(slot, value)))?;
    output.flush()?;
    output
        .disk
        .begin(Run { generation: ledger.generation, clean: ledger.clean == Some(last_block) })
        .map_err(Fault::in_new_store)
}

/// Reads the ledger (the metadata tree) and the number of the last synced block. The oldest stores have no seal.
fn read_ledger(old: &Database) -> Result<(Ledger, u64), Fault> {
    let damaged = || Fault::Damaged("its metadata has a wrong checksum or invalid rows".to_owned());
    let rows = old.rows(schema::TREE)?;
    let seal = old.rows(SEAL)?.remove(SEAL.as_bytes());
    let (syncs, last_synced) = seal.map_or(Some((0, 0)), |seal| format::seal(&seal, &rows)).ok_or_else(damaged)?;
    let counted = Input::new(&read_optional(&old.dir().join(SYNC_COUNT_FILE))?).array().map_or(0, u64::from_be_bytes);
    if syncs < counted {
        return Err(Fault::Damaged(format!("it went back from sync {counted} to {syncs}")));
    }
    Ok((Ledger::decode(&rows).ok_or_else(damaged)?, last_synced))
}

/// Copies the blocks after `last`, closes the database, and returns the number of the last block.
fn copy_blocks(mut old: Database, options: Options, mut last: u64, output: &mut Output) -> Result<u64, Fault> {
    let dir = old.dir().to_path_buf();
    // These names hold the number of the tree in hexadecimal digits of fixed width.
    let mut trees: Vec<String> = old.tree_names()?.into_iter().filter(|name| name.starts_with('h')).collect();
    trees.sort();
    let mut read = 0;
    for tree in trees {
        loop {
            let mut block = Vec::new();
            old.scan(&tree, &last.saturating_add(1).to_be_bytes(), &mut |key, piece| {
                block.extend_from_slice(piece);
                if piece.len() >= PIECE_BYTES {
                    return Ok(ControlFlow::Continue(()));
                }
                last = last.saturating_add(1);
                let writes = format::block(last, &block).filter(|_| key.starts_with(&last.to_be_bytes()));
                output.extend(writes.ok_or_else(|| Fault::Damaged(format!("block {last} is missing or damaged")))?)?;
                read += std::mem::take(&mut block).len();
                Ok(if read >= REOPEN_BYTES { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
            if read < REOPEN_BYTES {
                break;
            }
            old.close()?;
            (old, read) = (Database::open(&dir, options)?, 0);
        }
    }
    old.close().map(|()| last)
}

fn read_optional(file: &Path) -> io::Result<Vec<u8>> {
    fs::read(file).or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(Vec::new()) } else { Err(error) })
}

/// The new store, and the writes that are collected for its next frame.
struct Output {
    disk: Disk,
    batch: Vec<Write>,
    bytes: u64,
}

impl Output {
    fn extend(&mut self, writes: impl IntoIterator<Item = Write>) -> Result<(), Fault> {
        let used = self.disk.index()?.segments().totals().bytes;
        let limit = self.disk.budget().segment_bytes(used).min(BATCH_BYTES as u64);
        for write in writes {
            let size = write.item().size();
            if self.bytes + size > limit {
                self.flush()?;
            }
            self.bytes += size;
            self.batch.push(write);
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Fault> {
        if self.disk.free_bytes()? < WRITE_FREE_BYTES {
            return Err(Fault::Full);
        }
        self.bytes = 0;
        let batch = std::mem::take(&mut self.batch);
        if batch.is_empty() { Ok(()) } else { self.disk.append(&batch, 0, |_| ()) }
    }
}

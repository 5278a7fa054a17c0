//! The catalog: the last checkpoint, stored as small rows in a sled database in `catalog-<n>`.
//!
//! A checkpoint that changes few rows is one atomic batch. If it changes many, or sled's files have outgrown their
//! allowance, all rows are written to the next `catalog-<n>` and the old directory is deleted. This bounds the size of
//! the catalog even if sled leaks space, and replaces a database whose handle has failed.
//!
//! Invariants:
//! - The catalog is the highest-numbered directory that has a `ready` file. That file is created last.
//! - One row holds a checksum of all others, because some corruption makes sled omit rows without reporting an error.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use crate::{
    checkpoint::{Checkpoint, Rows},
    codec::checksum,
    error::Fault,
    fsutil,
    sled_engine::{Change, Database, MAIN_FILE, Options, SETTINGS_FILE},
    volume::{Overhead, Progress},
};

const PREFIX: &str = "catalog-";
const READY_FILE: &str = "ready";
const TREE: &str = "checkpoint";
const CHECKSUM_KEY: &[u8] = b"checksum";
/// The size of sled's own segments. Its file grows in these steps, and pages over a quarter of it become blob files.
const SEGMENT_BYTES: usize = 64 * 1024;
/// The maximum number of bytes written between two flushes.
const FLUSH_BYTES: usize = 32 * 1024;

/// The writer of the catalog.
pub(crate) struct Catalog {
    root: PathBuf,
    options: Options,
    last_number: u64,
    /// The open database and its rows. `None` before the first save and after an error.
    current: Option<(Database, Rows)>,
}

impl Catalog {
    /// The catalog of the store in `root`.
    pub(crate) fn new(root: &Path, options: Options) -> Result<Catalog, Fault> {
        let last_number = fsutil::numbered(root, PREFIX)?.last().map_or(0, |(number, _)| *number);
        let options = Options { segment_bytes: SEGMENT_BYTES, ..options };
        Ok(Catalog { root: root.to_path_buf(), options, last_number, current: None })
    }

    /// The last checkpoint that was saved; the default if there is none.
    pub(crate) fn load(&self) -> Result<Checkpoint, Fault> {
        let Some(dir) = self.newest_ready()? else { return Ok(Checkpoint::default()) };
        let db = Database::open(&dir, self.options)?;
        let mut rows = db.rows(TREE)?;
        // sled panics if a sync fails while it closes. The rows are still valid, and the next save replaces the files.
        drop(db.close());
        let is_intact = rows.remove(CHECKSUM_KEY).is_some_and(|found| found == checksum_of(&rows));
        let checkpoint = Checkpoint::from_rows(&rows).filter(|_| is_intact);
        checkpoint.ok_or_else(|| Fault::Damaged("the catalog has a wrong checksum or invalid rows".to_owned()))
    }

    /// Replaces the checkpoint, atomically and durably.
    pub(crate) fn save(&mut self, checkpoint: &Checkpoint, progress: Progress<'_>) -> Result<(), Fault> {
        let mut rows = checkpoint.to_rows();
        rows.insert(CHECKSUM_KEY.to_vec(), checksum_of(&rows));
        let db = match self.current.take() {
            Some((db, before)) => match small_changes(&db, &before, &rows) {
                Some(changes) => {
                    db.apply(TREE, &changes)?;
                    progress()?;
                    db.sync()?;
                    db
                }
                None => {
                    db.close()?;
                    self.rewrite(&rows, progress)?
                }
            },
            None => self.rewrite(&rows, progress)?,
        };
        self.current = Some((db, rows));
        Ok(())
    }

    /// The size of the catalog's files.
    pub(crate) fn bytes(&self) -> u64 {
        fsutil::numbered(&self.root, PREFIX).into_iter().flatten().map(|(_, dir)| fsutil::size(&dir)).sum()
    }

    fn newest_ready(&self) -> Result<Option<PathBuf>, Fault> {
        for (_, dir) in fsutil::numbered(&self.root, PREFIX)?.into_iter().rev() {
            if is_ready(&dir)? {
                return Ok(Some(dir));
            }
        }
        Ok(None)
    }

    /// Writes all rows into a new database and deletes the older ones.
    fn rewrite(&mut self, rows: &Rows, progress: Progress<'_>) -> Result<Database, Fault> {
        // Delete incomplete catalogs first, so that repeated attempts on a failing disk do not accumulate.
        self.delete(|dir| Ok(!is_ready(dir)?))?;
        progress()?;
        self.last_number += 1;
        let dir = self.root.join(format!("{PREFIX}{}", self.last_number));
        fs::create_dir(&dir)?;
        let db = Database::open(&dir, self.options)?;
        let (mut part, mut bytes) = (Vec::new(), 0);
        for (at, (key, value)) in rows.iter().enumerate() {
            part.push((&key[..], &value[..]));
            bytes += key.len() + value.len();
            if bytes >= FLUSH_BYTES || at + 1 == rows.len() {
                progress()?;
                db.insert(TREE, &part)?;
                (part, bytes) = (Vec::new(), 0);
            }
        }
        let sync = |path: &Path| progress().and_then(|()| Ok(fsutil::sync(path)?));
        sync(&dir.join(MAIN_FILE))?;
        sync(&dir.join(SETTINGS_FILE))?;
        progress()?;
        File::create(dir.join(READY_FILE))?;
        sync(&dir)?;
        sync(&self.root)?;
        progress()?;
        self.delete(|other| Ok(other != dir))?;
        Ok(db)
    }

    fn delete(&self, should_delete: impl Fn(&Path) -> io::Result<bool>) -> Result<(), Fault> {
        let older = fsutil::numbered(&self.root, PREFIX)?.into_iter().filter(|(number, _)| *number <= self.last_number);
        for (_, dir) in older {
            if should_delete(&dir)? {
                fsutil::remove(&dir)?;
            }
        }
        Ok(())
    }
}

/// Whether the catalog in `dir` was written completely. An I/O error must not be mistaken for a missing file.
fn is_ready(dir: &Path) -> io::Result<bool> {
    match dir.join(READY_FILE).try_exists() {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
        found => found,
    }
}

/// The difference between two sets of rows, if `db` can take it in one batch and stay within its allowance.
fn small_changes<'a>(db: &Database, before: &'a Rows, after: &'a Rows) -> Option<Vec<Change<'a>>> {
    let removed = before.keys().filter(|key| !after.contains_key(*key)).map(|key| (&key[..], None));
    let written = after.iter().filter(|(key, value)| before.get(*key) != Some(value));
    let changes: Vec<Change<'a>> = removed.chain(written.map(|(key, value)| (&key[..], Some(&value[..])))).collect();
    let changed: usize = changes.iter().map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len)).sum();
    let total: usize = after.iter().map(|(key, value)| key.len() + value.len()).sum();
    // Each change may make sled write its whole page again.
    let growth = (changed * 16).min(total * 2) as u64;
    let fits = fsutil::size(db.dir()) + growth <= Overhead::catalog_allowance(total as u64);
    let exists = [MAIN_FILE, SETTINGS_FILE, READY_FILE].iter().all(|name| db.dir().join(name).exists());
    (exists && fits && growth <= 4 * FLUSH_BYTES as u64).then_some(changes)
}

fn checksum_of(rows: &Rows) -> Vec<u8> {
    let sum = rows.iter().fold(0, |sum, (key, value)| {
        checksum(sum, &[&(key.len() as u64).to_be_bytes(), key, &(value.len() as u64).to_be_bytes(), value])
    });
    sum.to_be_bytes().to_vec()
}

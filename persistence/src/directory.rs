//! A data directory: its lock, its generation file, and bringing the store in it to the current schema.
//!
//! Invariants:
//! - One process holds the directory, by a lock on a file in it. A directory that was deleted and made again is locked
//!   again.
//! - A migration builds the new store in `migration-new` and leaves the old one valid until it swaps the two by
//!   renaming. After a crash at any point, the next start either repeats the migration or completes the swap.

use std::{
    fs::{self, File, TryLockError},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use crate::{
    Config,
    budget::Budget,
    catalog::Catalog,
    checkpoint::Checkpoint,
    error::Fault,
    files::{Files, SEGMENTS_DIR},
    fsutil,
    generation::{self, GenerationFile},
    legacy, quarantine, schema,
    sled_engine::{self, DEFAULT_SEGMENT_BYTES, Database, MAIN_FILE, Options},
    volume::{CATALOG_FREE_BYTES, Location, Volume},
};

pub(crate) const STORE_DIR: &str = "history";
const NEXT_DIR: &str = "migration-new";
const OLD_DIR: &str = "migration-old";
pub(crate) const LOCK_FILE: &str = "lock";
pub(crate) const GENERATION_FILE: &str = "generation";

const OPEN_TIMEOUT_MIN: Duration = Duration::from_secs(10);
/// The slowest read rate assumed for sled. Opening a large database reads all of it, so the timeout grows with its
/// size.
const OPEN_BYTES_PER_SECOND: u64 = 256 * 1024;

/// The number of reopen attempts, about a minute in total, that wait for an unmounted file system to return.
const REMOUNT_ATTEMPTS: u32 = 14;

/// The data directory. Its lock is released when this value is dropped.
pub(crate) struct Directory {
    config: Config,
    lock: Option<File>,
    /// The device on which the store was last attached, and the number of attempts left to wait for it.
    mount: Option<(u64, u32)>,
}

impl Directory {
    pub(crate) fn new(config: Config) -> Directory {
        Directory { config, lock: None, mount: None }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.config.dir.join(name)
    }

    fn options(&self) -> Options {
        let timeout = self.config.open_timeout.max(OPEN_TIMEOUT_MIN);
        Options { segment_bytes: DEFAULT_SEGMENT_BYTES, cache_bytes: self.config.cache_bytes, timeout }
    }

    /// Fails for a while if the directory is on another file system than before and holds no store. That is what an
    /// unmounted volume looks like, and starting empty there would make the real store useless when it returns.
    fn wait_for_mount(&mut self) -> Result<(), Fault> {
        let has_store = self.path(STORE_DIR).exists();
        if let (Some((device, attempts @ 1..)), Ok(found)) = (&mut self.mount, fs::metadata(&self.config.dir))
            && found.dev() != *device
            && !has_store
        {
            *attempts -= 1;
            return Err(Fault::Gone);
        }
        Ok(())
    }

    /// Creates the directory if necessary and takes the lock, unless it is held already.
    fn acquire_lock(&mut self) -> Result<(), Fault> {
        let path = self.path(LOCK_FILE);
        if self.lock.as_ref().is_some_and(|lock| is_at(lock, &path)) {
            return Ok(());
        }
        // Close the old lock file first: an open file would prevent its file system from being remounted.
        self.lock = None;
        fsutil::create_private_dir(&self.config.dir)?;
        let lock = File::create(path)?;
        match lock.try_lock() {
            Ok(()) => self.lock = Some(lock),
            Err(TryLockError::WouldBlock) => return Err(Fault::Busy),
            Err(TryLockError::Error(error)) => return Err(error.into()),
        }
        Ok(())
    }

    /// Ensures that `history` is a store of the current schema, by creating or migrating it if necessary.
    fn prepare(&self) -> Result<(), Fault> {
        let root = self.path(STORE_DIR);
        if fs::metadata(&root).is_ok_and(|found| !found.is_dir()) {
            return Err(Fault::Damaged("it is not a directory".to_owned()));
        }
        if schema::is_stamped(&root) {
            return Ok(());
        }
        if fsutil::free_bytes(&self.config.dir)? < CATALOG_FREE_BYTES {
            return Err(Fault::Full);
        }
        let has_segments = root.join(SEGMENTS_DIR).try_exists()?;
        if !has_segments && !root.join(MAIN_FILE).try_exists()? {
            return schema::create(&root, self.options());
        }
        let reading = Duration::from_secs(fsutil::size(&root) / OPEN_BYTES_PER_SECOND);
        let options = Options { timeout: self.options().timeout.saturating_add(reading), ..self.options() };
        let found = Database::open(&root, options).and_then(|db| Ok((schema::read(&db)?, db)));
        match found {
            Ok((Some(schema::SCHEMA), db)) => {
                // sled panics if a sync fails while it closes, but the number is on disk already.
                drop(db.close());
                schema::stamp(&root)
            }
            Ok((_, db)) if !has_segments => self.migrate(db, options),
            Ok(_) | Err(Fault::Damaged(_)) if has_segments && schema::was_stamped(&root)? => {
                tracing::warn!("the database with the schema number is damaged and is written again");
                if let Ok((_, db)) = found {
                    drop(db.close());
                }
                sled_engine::destroy(&root)?;
                schema::create(&root, self.options()).map_err(Fault::in_new_store)
            }
            Ok(_) => Err(Fault::Damaged("its schema number is missing".to_owned())),
            Err(fault) => Err(fault),
        }
    }

    fn migrate(&self, old: Database, options: Options) -> Result<(), Fault> {
        let (root, next) = (self.path(STORE_DIR), self.path(NEXT_DIR));
        tracing::info!(bytes = fsutil::size(&root), "migrating the store to schema {}", schema::SCHEMA);
        let built = schema::create(&next, self.options()).map_err(Fault::in_new_store).and_then(|()| {
            let files = Files::open(&self.config.dir, &next, self.options())?;
            legacy::migrate(old, options, Arc::new(files), Budget::new(self.config.retention, self.config.max_bytes))
        });
        if let Err(fault) = built {
            drop(fsutil::remove(&next));
            return Err(fault);
        }
        fsutil::sync(&self.config.dir)?;
        fs::rename(&root, self.path(OLD_DIR))?;
        self.finish_migration()
    }

    /// Completes a migration that reached its swap, and deletes the remains of any other.
    fn finish_migration(&self) -> Result<(), Fault> {
        let (root, next, old) = (self.path(STORE_DIR), self.path(NEXT_DIR), self.path(OLD_DIR));
        if !root.try_exists()? && old.try_exists()? && next.try_exists()? {
            fs::rename(&next, &root)?;
            fsutil::sync(&self.config.dir)?;
        }
        for remains in [next, old] {
            if remains.try_exists()? {
                fsutil::remove(&remains)?;
            }
        }
        Ok(())
    }
}

impl Location for Directory {
    fn attach(&mut self) -> Result<Arc<dyn Volume>, Fault> {
        self.wait_for_mount()?;
        self.acquire_lock()?;
        self.mount = Some((fs::metadata(&self.config.dir)?.dev(), REMOUNT_ATTEMPTS));
        self.finish_migration()?;
        self.prepare()?;
        Ok(Arc::new(Files::open(&self.config.dir, &self.path(STORE_DIR), self.options())?))
    }

    fn checkpoint(&mut self) -> Result<Checkpoint, Fault> {
        Catalog::new(&self.path(STORE_DIR), self.options())?.load()
    }

    fn quarantine(&mut self) -> Result<PathBuf, Fault> {
        Ok(quarantine::move_aside(&self.config.dir, &self.path(STORE_DIR), self.config.max_bytes)?)
    }

    fn read_generation(&self) -> GenerationFile {
        let Ok(text) = fs::read(self.path(GENERATION_FILE)) else { return GenerationFile::Absent };
        let recorded = GenerationFile::parse(&String::from_utf8_lossy(&text));
        if recorded == GenerationFile::Absent {
            tracing::warn!("the generation file is damaged and is ignored");
        }
        recorded
    }

    fn write_generation(&mut self, generation: u64) -> Result<(), Fault> {
        Ok(fsutil::replace(&self.path(GENERATION_FILE), &generation::format(generation))?)
    }
}

/// Whether `path` still refers to the open `file`.
fn is_at(file: &File, path: &Path) -> bool {
    let (Ok(held), Ok(there)) = (file.metadata(), fs::metadata(path)) else { return false };
    (held.dev(), held.ino()) == (there.dev(), there.ino())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_directory_on_another_file_system_is_used_only_after_waiting_for_the_first() {
        let dir = tempfile::tempdir().unwrap();
        let other_device = fs::metadata(dir.path()).unwrap().dev() + 1;
        let mut directory = Directory { mount: Some((other_device, 2)), ..Directory::new(Config::new(dir.path())) };
        for _ in 0..2 {
            assert!(matches!(directory.attach(), Err(Fault::Gone)));
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        }
        assert!(directory.attach().is_ok());
    }
}

//! A wrapper around sled 0.34.7. No other module uses sled directly.
//!
//! It works around these sled problems:
//! - On damaged files sled panics or hangs. Every call therefore runs inside `catch_unwind`, and an open runs on a
//!   helper thread.
//! - With many write buffers in flight, all of sled's I/O threads can wait for the segment lock while its holder waits
//!   for a truncation that is queued behind them. So there is no background flush, and callers flush after every few
//!   dozen kilobytes.
//! - sled reads a snapshot that a killed process left unfinished as if it were complete, so an open deletes it first.
//! - sled's flush does not make the length of the file durable, so [`Database::sync`] syncs the file again.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, ErrorKind},
    ops::ControlFlow,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::Duration,
};

use crate::{clock, error::Fault, fsutil};

/// The file that holds the data of a database.
pub(crate) const MAIN_FILE: &str = "db";
/// The file that holds its settings.
pub(crate) const SETTINGS_FILE: &str = "conf";
/// sled's default segment size.
pub(crate) const DEFAULT_SEGMENT_BYTES: usize = 512 * 1024;

/// Attempts to take the database lock. A dropped handle keeps the lock until sled's threads have finished.
const LOCK_RETRIES: u32 = 200;
const LOCK_RETRY_PAUSE: Duration = Duration::from_millis(10);
/// The timeout of an open is counted in waits of this length.
const OPEN_TICK: Duration = Duration::from_millis(100);
/// If one small sync takes longer than this, a slow open is attributed to the disk and not to damage.
const RESPONSIVE: Duration = Duration::from_millis(500);

/// A key with its new value, or `None` to remove it.
pub(crate) type Change<'a> = (&'a [u8], Option<&'a [u8]>);
/// Receives keys and values while they are borrowed from sled.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, Fault>;

/// How to open a database.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    pub(crate) segment_bytes: usize,
    pub(crate) cache_bytes: u64,
    /// An open that takes longer on a responsive disk is taken to hang on damaged files.
    pub(crate) timeout: Duration,
}

/// An open database.
pub(crate) struct Database {
    dir: PathBuf,
    /// `None` only during `close` or `drop`.
    db: Option<sled::Db>,
}

impl Database {
    /// Opens or creates the database in `dir`.
    pub(crate) fn open(dir: &Path, options: Options) -> Result<Database, Fault> {
        let (sender, receiver) = mpsc::sync_channel(1);
        let path = dir.to_path_buf();
        thread::Builder::new().name("store-open".to_owned()).spawn(move || drop(sender.send(open(&path, options))))?;
        let mut was_responsive = false;
        loop {
            match receive(&receiver, options.timeout / 2) {
                Ok(db) => return Ok(Database { dir: dir.to_path_buf(), db: Some(db?) }),
                Err(RecvTimeoutError::Timeout) if !is_responsive(dir)? => was_responsive = false,
                Err(RecvTimeoutError::Timeout) if !was_responsive => was_responsive = true,
                Err(_) => return Err(Fault::Damaged(format!("sled did not open within {:?}", options.timeout))),
            }
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn tree_names(&self) -> Result<Vec<String>, Fault> {
        self.call(|db| Ok(db.tree_names().iter().map(|name| String::from_utf8_lossy(name).into_owned()).collect()))
    }

    /// Visits the rows of a tree in order, from the key `from` on, until `visit` breaks.
    pub(crate) fn scan(&self, tree: &str, from: &[u8], visit: Visit<'_>) -> Result<(), Fault> {
        let mut rows = self.call(|db| Ok(db.open_tree(tree)?.range(from..)))?;
        while let Some((key, value)) = guard(|| rows.next().transpose())? {
            if visit(&key, &value)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// All rows of a tree.
    pub(crate) fn rows(&self, tree: &str) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, Fault> {
        let mut rows = BTreeMap::new();
        self.scan(tree, &[], &mut |key, value| {
            rows.insert(key.to_vec(), value.to_vec());
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(rows)
    }

    /// Applies all changes atomically and flushes them.
    pub(crate) fn apply(&self, tree: &str, changes: &[Change<'_>]) -> Result<(), Fault> {
        let mut batch = sled::Batch::default();
        for (key, value) in changes {
            match value {
                Some(value) => batch.insert(*key, *value),
                None => batch.remove(*key),
            }
        }
        self.call(|db| db.open_tree(tree)?.apply_batch(batch).and_then(|()| db.flush()).map(drop))
    }

    /// Inserts rows one by one and flushes them. Unlike a batch, this lets sled reuse its space as it goes.
    pub(crate) fn insert(&self, tree: &str, rows: &[(&[u8], &[u8])]) -> Result<(), Fault> {
        self.call(|db| {
            let tree = db.open_tree(tree)?;
            rows.iter().try_for_each(|(key, value)| tree.insert(key, *value).map(drop))?;
            db.flush().map(drop)
        })
    }

    /// Makes the flushed data durable.
    pub(crate) fn sync(&self) -> Result<(), Fault> {
        Ok(File::open(self.dir.join(MAIN_FILE))?.sync_data()?)
    }

    /// Closes a healthy database on the calling thread.
    pub(crate) fn close(mut self) -> Result<(), Fault> {
        let db = self.db.take();
        guard(|| {
            drop(db);
            Ok(())
        })
    }

    fn call<T>(&self, call: impl FnOnce(&sled::Db) -> sled::Result<T>) -> Result<T, Fault> {
        let db = self.db.as_ref().ok_or(Fault::Abandoned)?;
        guard(|| call(db))
    }
}

impl Drop for Database {
    /// After an error sled may block for ever while it is dropped, so a helper thread does that.
    fn drop(&mut self) {
        if let Some(db) = self.db.take() {
            drop(thread::Builder::new().name("store-discard".to_owned()).spawn(move || drop(db)));
        }
    }
}

/// Deletes the closed database in `dir`, and leaves the other files there.
pub(crate) fn destroy(dir: &Path) -> io::Result<()> {
    remove_files(dir, |name| [MAIN_FILE, SETTINGS_FILE, "blobs"].contains(&name) || name.starts_with("snap."))
}

fn remove_files(dir: &Path, is_selected: impl Fn(&str) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(&is_selected) {
            fsutil::remove(&entry.path())?;
        }
    }
    Ok(())
}

fn open(dir: &Path, options: Options) -> Result<sled::Db, Fault> {
    if dir.try_exists()? {
        remove_files(dir, |name| name.ends_with(".generating"))?;
    }
    for _ in 0..LOCK_RETRIES {
        let config = sled::Config::new().path(dir).segment_size(options.segment_bytes);
        match guard(|| config.cache_capacity(options.cache_bytes).flush_every_ms(None).open()) {
            Err(Fault::Busy) => thread::sleep(LOCK_RETRY_PAUSE),
            opened => return opened,
        }
    }
    Err(Fault::Busy)
}

/// Waits for `timeout` in short ticks. Time in which the process does not run counts as one tick at most.
fn receive<T>(receiver: &Receiver<T>, timeout: Duration) -> Result<T, RecvTimeoutError> {
    for _ in 1..timeout.as_millis() / OPEN_TICK.as_millis() {
        match receiver.recv_timeout(OPEN_TICK) {
            Err(RecvTimeoutError::Timeout) => {}
            outcome => return outcome,
        }
    }
    receiver.recv_timeout(OPEN_TICK)
}

fn is_responsive(dir: &Path) -> io::Result<bool> {
    let start = clock::now();
    fsutil::probe(dir)?;
    Ok(clock::now().saturating_duration_since(start) < RESPONSIVE)
}

/// Runs a call into sled and turns a panic into damage. After an error the database is only dropped, which is unwind
/// safe.
fn guard<T>(call: impl FnOnce() -> sled::Result<T>) -> Result<T, Fault> {
    let outcome = catch_unwind(AssertUnwindSafe(call)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
        Fault::Damaged(format!("sled panicked: {text}"))
    });
    outcome?.map_err(translate)
}

/// Classifies a sled error. sled reports corruption (short files, bad checksums) as I/O errors of a few kinds, and
/// drops the OS error number when it clones an error, so the kind decides. A held lock is recognized by its message;
/// the sled version is pinned.
fn translate(error: sled::Error) -> Fault {
    match error {
        sled::Error::Io(error) if error.to_string().contains("could not acquire lock") => Fault::Busy,
        sled::Error::Io(error) if !is_corruption(&error) => Fault::Io(error),
        damage @ (sled::Error::Io(_)
        | sled::Error::Corruption { .. }
        | sled::Error::CollectionNotFound(_)
        | sled::Error::Unsupported(_)
        | sled::Error::ReportableBug(_)) => Fault::Damaged(damage.to_string()),
    }
}

fn is_corruption(error: &io::Error) -> bool {
    let kinds = [ErrorKind::UnexpectedEof, ErrorKind::InvalidData, ErrorKind::InvalidInput, ErrorKind::Other];
    error.raw_os_error().is_none() && kinds.contains(&error.kind())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_not_damage_even_when_sled_cloned_the_error() {
        let full = sled::Error::Io(io::Error::from_raw_os_error(28));
        assert!(matches!(translate(full.clone()), Fault::Io(_)));
        assert!(matches!(translate(full), Fault::Io(_)));
        let short = io::Error::new(ErrorKind::UnexpectedEof, "failed to fill whole buffer");
        assert!(matches!(translate(sled::Error::Io(short)), Fault::Damaged(_)));
        assert!(matches!(translate(sled::Error::Corruption { at: None, bt: () }), Fault::Damaged(_)));
    }

    #[test]
    fn a_panic_inside_is_damage() {
        let caught = guard::<()>(|| panic!("page {} is gone", 7));
        assert!(matches!(caught, Err(Fault::Damaged(text)) if text.ends_with("page 7 is gone")));
    }
}

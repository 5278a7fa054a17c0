//! Inspects or copies a data directory without opening its store.
//!
//! Invariant: these functions do not modify the directory, and hold no lock after they return.

use std::{
    fs::{self, File, TryLockError},
    io,
    path::Path,
    time::SystemTime,
};

use crate::{
    directory::{GENERATION_FILE, LOCK_FILE, STORE_DIR},
    legacy::SYNC_COUNT_FILE,
};

/// Whether `dir` contains a store, intact or not.
pub fn holds_store(dir: &Path) -> bool {
    dir.join(STORE_DIR).is_dir()
}

/// Whether a process is using the store in `dir`.
///
/// # Errors
/// The lock file exists but its lock cannot be tested.
pub fn is_in_use(dir: &Path) -> io::Result<bool> {
    let lock = match File::open(dir.join(LOCK_FILE)) {
        Ok(lock) => lock,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    match lock.try_lock() {
        Ok(()) => Ok(false),
        Err(TryLockError::WouldBlock) => Ok(true),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// The total size of the store's files in `dir`.
///
/// # Errors
/// A file could not be read.
pub fn store_bytes(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    walk(&dir.join(STORE_DIR), &mut |file| {
        bytes += file.metadata()?.len();
        Ok(())
    })?;
    Ok(bytes)
}

/// When a file of the store in `dir` was last changed. No record is newer.
///
/// # Errors
/// There is no store, or a file could not be read.
pub fn last_write(dir: &Path) -> io::Result<SystemTime> {
    let mut newest = SystemTime::UNIX_EPOCH;
    walk(&dir.join(STORE_DIR), &mut |file| {
        newest = newest.max(file.metadata()?.modified()?);
        Ok(())
    })?;
    Ok(newest)
}

/// Copies the store in `dir` into the empty directory `to`. The copy of a store that is in use may appear damaged. The
/// sync count of schema 3 is not copied, so that such a copy still opens with the data it has.
///
/// # Errors
/// A file could not be read or written. Files that were already copied remain in `to`.
pub fn copy_store(dir: &Path, to: &Path) -> io::Result<()> {
    walk(&dir.join(STORE_DIR), &mut |file| {
        if file.ends_with(SYNC_COUNT_FILE) {
            return Ok(());
        }
        let target = to.join(file.strip_prefix(dir).unwrap_or(file));
        crate::fsutil::create_private_dir(target.parent().unwrap_or(to))?;
        fs::copy(file, target).map(drop)
    })?;
    match fs::copy(dir.join(GENERATION_FILE), to.join(GENERATION_FILE)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Visits every file below `dir`.
fn walk(dir: &Path, visit: &mut dyn FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() { walk(&entry.path(), visit)? } else { visit(&entry.path())? }
    }
    Ok(())
}

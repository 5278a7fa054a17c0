//! Checks that the data directory is writable and has free space, and that its store opens.
//!
//! Invariants: probe files are removed. The store is opened as a copy, so that a check never repairs or quarantines it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use persistence::{Kind, Status};

use super::Finding;
use crate::{
    config::{
        NodeConfig, StoreKind,
        preflight::{self, PreflightError},
    },
    runtime::clock,
};

const DIRECTORY: &str = "data directory";
const STORE: &str = "store";
const MIB: u64 = 1 << 20;
/// Free space below which the store refuses writes.
const FREE_MIN: u64 = 64 * MIB;
/// The largest store that is copied for inspection.
const COPIED_MAX: u64 = 1024 * MIB;
/// The longest acceptable disk sync. It equals the store's commit interval, so a slower disk falls behind.
const SYNC_MAX: Duration = Duration::from_millis(50);

/// Checks the data directory, its file system and its store.
pub(super) fn directory(config: &NodeConfig) -> Vec<Finding> {
    let dir = &config.store.dir;
    if config.store.kind == StoreKind::Memory {
        return vec![in_memory()];
    }
    let mut findings = file_system(dir, config.store.max_bytes.0);
    if let Err(PreflightError { found, remedy: to_do }) = preflight::volume(config) {
        findings.push(Finding::fail(DIRECTORY, found, to_do));
    }
    findings.push(store(dir));
    findings
}

pub(super) fn in_memory() -> Finding {
    Finding::ok(STORE, "in memory: history ends with the process")
}

/// Checks that the data directory is writable, and has room for `max_bytes`.
pub(super) fn file_system(dir: &Path, max_bytes: u64) -> Vec<Finding> {
    let Some(existing) = dir.ancestors().map(or_current_dir).find(|path| path.exists()) else {
        return vec![Finding::fail(DIRECTORY, format!("{} cannot be reached", dir.display()), "set store.dir")];
    };
    [writable(dir, &existing)].into_iter().chain(free_space(&existing, max_bytes)).collect()
}

/// Maps the empty path to the current directory.
fn or_current_dir(path: &Path) -> PathBuf {
    if path.as_os_str().is_empty() { PathBuf::from(".") } else { path.to_path_buf() }
}

fn writable(dir: &Path, existing: &Path) -> Finding {
    let to_do = "give it to the user that runs the node (chown), or set store.dir";
    if dir.exists() && !dir.is_dir() {
        return Finding::fail(
            DIRECTORY,
            format!("{} is not a directory", dir.display()),
            "remove it, or set store.dir",
        );
    }
    match sync_time(existing) {
        Err(error) => Finding::fail(DIRECTORY, format!("{} cannot be written: {error}", existing.display()), to_do),
        Ok(took) if took > SYNC_MAX => {
            let found = format!("{} takes {} ms to make a page durable", existing.display(), took.as_millis());
            Finding::warn(DIRECTORY, found, "use a local SSD: until a write is durable a hard kill loses it")
        }
        Ok(took) if dir.exists() => {
            Finding::ok(DIRECTORY, format!("{} can be written, durable in {} ms", dir.display(), took.as_millis()))
        }
        Ok(_) => Finding::ok(DIRECTORY, format!("{} does not exist and can be made", dir.display())),
    }
}

/// How long a small write takes to become durable.
fn sync_time(dir: &Path) -> io::Result<Duration> {
    let probe = dir.join(format!(".starling-doctor-{}", std::process::id()));
    let begun = clock::now();
    let written = File::create_new(&probe).and_then(|mut file| {
        file.write_all(&[0; 4096])?;
        file.sync_all()
    });
    let took = begun.elapsed();
    let removed = fs::remove_file(&probe);
    written.and(removed).map(|()| took)
}

fn free_bytes(dir: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(dir)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

fn free_space(existing: &Path, max_bytes: u64) -> Option<Finding> {
    const ABOUT: &str = "disk";
    let free = free_bytes(existing).ok()?;
    let (free_mib, wanted_mib) = (free / MIB, max_bytes / MIB);
    let to_do = "free some space, or lower store.max_bytes";
    Some(if free < FREE_MIN {
        Finding::fail(ABOUT, format!("{free_mib} MiB are free: nothing can be stored"), to_do)
    } else if free < max_bytes && !persistence::holds_store(existing) {
        Finding::warn(ABOUT, format!("{free_mib} MiB are free, store.max_bytes is {wanted_mib} MiB"), to_do)
    } else {
        Finding::ok(ABOUT, format!("{free_mib} MiB are free"))
    })
}

fn store(dir: &Path) -> Finding {
    if !persistence::holds_store(dir) {
        return Finding::ok(STORE, "there is none yet");
    }
    match persistence::is_in_use(dir) {
        Ok(true) => return Finding::ok(STORE, "it is in use by a running node"),
        Ok(false) => {}
        Err(error) => return unreadable(&error.to_string()),
    }
    match persistence::store_bytes(dir) {
        Ok(bytes) if bytes > COPIED_MAX => {
            Finding::ok(STORE, format!("{} MiB, too large to be copied and checked", bytes / MIB))
        }
        Ok(bytes) => check_copy(dir, bytes).unwrap_or_else(|error| unreadable(&error.to_string())),
        Err(error) => unreadable(&error.to_string()),
    }
}

fn unreadable(error: &str) -> Finding {
    Finding::fail(
        STORE,
        format!("it cannot be read: {error}"),
        "give its files to the user that runs the node (chown -R)",
    )
}

/// Opens a copy of the store and reports its state.
fn check_copy(dir: &Path, bytes: u64) -> io::Result<Finding> {
    let temporary = std::env::temp_dir();
    let copy = match StoreCopy::create(&temporary, bytes) {
        Ok(copy) => copy,
        // A container with a read-only root has no temporary directory, and the node needs none.
        Err(error) => {
            let found =
                format!("{} MiB, not checked: no copy can be made in {}: {error}", bytes / MIB, temporary.display());
            return Ok(Finding::warn(STORE, found, "set TMPDIR to a writable directory with room for a copy"));
        }
    };
    persistence::copy_store(dir, &copy.0)?;
    // Without limits the copy is neither compacted nor evicted while it is examined.
    let config =
        persistence::Config { retention: Duration::MAX, max_bytes: u64::MAX, ..persistence::Config::new(&copy.0) };
    let opened_copy = match persistence::open(Kind::Sled(config), clock::wall_ms()) {
        Ok(opened_copy) => opened_copy,
        Err(error) => return Ok(Finding::fail(STORE, error.to_string(), "run the version that wrote it")),
    };
    let status = opened_copy.store.status();
    let is_damaged = opened_copy.store.was_rebuilt() || !opened_copy.store.damaged_slots().is_empty();
    // The copy is discarded, so an error on close does not matter.
    let _ = opened_copy.store.close();
    if opened_copy.quarantined.is_some() {
        let to_do = "the node moves it aside and starts with no history; look at the disk (dmesg), copy the directory if it matters";
        return Ok(Finding::fail(STORE, "it is damaged", to_do));
    }
    if is_damaged {
        let to_do =
            "the node keeps the intact messages and fetches the others from its peers; look at the disk (dmesg)";
        return Ok(Finding::fail(STORE, "it is damaged in part", to_do));
    }
    Ok(match status {
        Status::Ok if opened_copy.clean => Finding::ok(STORE, format!("{} MiB, closed cleanly", bytes / MIB)),
        Status::Ok => Finding::ok(STORE, format!("{} MiB, not closed cleanly: its rooms get a new epoch", bytes / MIB)),
        Status::Degraded(reason) => unreadable(&reason),
    })
}

/// A temporary copy of a store, deleted on drop.
struct StoreCopy(PathBuf);

impl StoreCopy {
    /// Creates the empty directory for a copy of `bytes` in `parent`.
    fn create(parent: &Path, bytes: u64) -> io::Result<StoreCopy> {
        if free_bytes(parent)? < bytes + FREE_MIN {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let path = parent.join(format!("starling-doctor-{}", std::process::id()));
        fs::create_dir(&path)?;
        Ok(StoreCopy(path))
    }
}

impl Drop for StoreCopy {
    fn drop(&mut self) {
        // If removal fails, the copy only stays in the temporary directory.
        let _ = fs::remove_dir_all(&self.0);
    }
}

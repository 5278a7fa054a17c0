//! The folder that `starling start` chooses for a store, and its record of the application to which it belongs.
//!
//! Invariant: the folder is never inside the application's directory, because the application may serve the files there
//! to anyone.

use std::{
    ffi::OsString,
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, UNIX_EPOCH},
};

use anyhow::ensure;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::durable;

/// A file in the store folder that holds the path of the application's directory, so that an operator can identify the
/// folder.
const DIRECTORY_FILE: &str = "application";
const RECORD_FILE: &str = "owner.json";
/// The retention assumed for a store folder of 0.7.0, which did not record it. This is the largest allowed
/// `replay.ttl`.
const UNKNOWN_TTL: Duration = Duration::from_hours(30 * 24);

/// What the last `starling start` has saved in a store folder about the application that uses it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    /// The application's environment variable `PORT`. `None` in a folder that 0.7.0 has written.
    pub(crate) port_variable: Option<String>,
    /// The ports on which the application has listened.
    pub(crate) ports: Vec<u16>,
    /// The seeds of the cluster that last used this folder, and the fingerprints of that cluster's secrets.
    pub(crate) cluster: Vec<String>,
    /// The retention time of the last run that stored history in this folder. Zero if no run has stored any.
    pub(crate) ttl: Duration,
    /// When all stored events will have expired, as Unix time. It is set once the application is started without
    /// history.
    pub(crate) expiry: Option<Duration>,
}

/// The path of a store folder that `starling start` has chosen for an application. The folder need not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PrivateStore(PathBuf);

impl PrivateStore {
    /// The store folder, below the user's `state` directory, of an application that runs in `current`. `identity`
    /// yields the application's directory, its `PORT` and its command.
    pub(crate) fn locate<'a>(
        state: &Path,
        current: &Path,
        identity: impl Iterator<Item = &'a OsString>,
    ) -> anyhow::Result<PrivateStore> {
        ensure!(!is_inside(state, current), "{} is inside the application's folder", state.display());
        let hash = xxh3_64(&Vec::from_iter(identity.map(|part| part.as_encoded_bytes())).join(&0));
        Ok(PrivateStore(state.join(format!("starling/{hash:016x}"))))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Creates the store folder if necessary, and checks that it is writable. `record` has the ports and the retention
    /// time of the application's previous run, and `ttl` is the retention time of this run.
    pub(crate) fn claim(&self, directory: &Path, mut record: Record, ttl: Duration) -> io::Result<Claim> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
        if !self.belongs_to(directory) {
            fs::write(self.0.join(DIRECTORY_FILE), directory.as_os_str().as_encoded_bytes())?;
        }
        record.ttl = if record.ports.is_empty() { ttl } else { ttl.max(record.ttl) };
        self.save(&record)?;
        Ok(Claim { folder: self.clone(), ttl, record: record.into(), is_confirmed: AtomicBool::new(false) })
    }

    pub(crate) fn record(&self) -> Record {
        let saved = fs::read(self.0.join(RECORD_FILE)).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let ttl = if persistence::holds_store(&self.0) { UNKNOWN_TTL } else { Duration::ZERO };
        saved.unwrap_or(Record { ttl, ..Record::default() })
    }

    /// Writes `record` to the folder unless the file already has it, so that a full disk does not prevent a restart.
    fn save(&self, record: &Record) -> io::Result<()> {
        let (file, text) = (self.0.join(RECORD_FILE), serde_json::to_vec(record)?);
        if fs::read(&file).is_ok_and(|saved| saved == text) {
            return Ok(rustix::fs::access(&self.0, rustix::fs::Access::WRITE_OK)?);
        }
        durable::replace(&file, &text)
    }

    /// The store folders of other commands that were started in `directory` with the same `PORT` variable.
    pub(crate) fn siblings(&self, directory: &Path, port_variable: &str) -> Vec<PrivateStore> {
        let entries = self.0.parent().and_then(|parent| fs::read_dir(parent).ok()).into_iter().flatten().flatten();
        let others =
            entries.map(|entry| PrivateStore(entry.path())).filter(|it| it != self && it.belongs_to(directory));
        others.filter(|it| it.record().port_variable.as_deref() == Some(port_variable)).collect()
    }

    /// When the last event stored in this folder expires, as Unix time. `None` if the folder has never stored history.
    pub(crate) fn expiry(&self) -> Option<Duration> {
        let Record { ttl, expiry, .. } = self.record();
        let written = persistence::last_write(&self.0).ok().filter(|_| !ttl.is_zero())?;
        expiry.or_else(|| Some(written.duration_since(UNIX_EPOCH).ok()?.saturating_add(ttl)))
    }

    pub(crate) fn is_in_use(&self) -> bool {
        persistence::is_in_use(&self.0).unwrap_or(false)
    }

    fn belongs_to(&self, directory: &Path) -> bool {
        fs::read(self.0.join(DIRECTORY_FILE)).is_ok_and(|named| named == directory.as_os_str().as_encoded_bytes())
    }
}

/// The store folder that this run of `starling start` uses.
///
/// The folder may belong to another service with the same command, which shows only when the application listens on a
/// port. Until then ([`Claim::confirm`]), the longer of the previous and the current retention time applies.
#[derive(Debug)]
pub(crate) struct Claim {
    folder: PrivateStore,
    ttl: Duration,
    record: Mutex<Record>,
    is_confirmed: AtomicBool,
}

impl Claim {
    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    /// For how long the store must keep its events now.
    pub(crate) fn ttl(&self) -> Duration {
        self.record.lock().ttl
    }

    /// A port of the service that last used this folder, if it listened on none of `ports` and so may be a different
    /// service. Always `None` after [`Claim::confirm`].
    pub(crate) fn other_port(&self, ports: &[u16]) -> Option<u16> {
        let earlier = &self.record.lock().ports;
        let is_same = self.is_confirmed.load(Relaxed) || ports.iter().any(|port| earlier.contains(port));
        earlier.first().copied().filter(|_| !is_same)
    }

    /// Records that the application listens on these ports, and applies this start's retention time. This blocks on the
    /// disk.
    pub(crate) fn confirm(&self, ports: &[u16]) -> io::Result<()> {
        let mut record = self.record.lock();
        if !self.is_confirmed.swap(true, Relaxed) {
            (record.ports, record.ttl) = (Vec::new(), self.ttl);
        }
        record.ports.extend(ports);
        record.ports.sort_unstable();
        record.ports.dedup();
        self.folder.save(&record)
    }
}

/// Whether `path`, which need not exist, is inside `folder`, which must be canonical. False if `folder` is the root.
fn is_inside(path: &Path, folder: &Path) -> bool {
    let existing = path.ancestors().find_map(|ancestor| ancestor.canonicalize().ok());
    folder.parent().is_some() && existing.is_some_and(|existing| existing.starts_with(folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_application_keeps_the_folder_that_version_0_6_0_gave_it() {
        let parts = ["/usr", "3000", "node", "server.js"].map(OsString::from);
        let folder = PrivateStore::locate(Path::new("/state"), Path::new("/usr"), parts.iter()).unwrap();
        assert_eq!(folder.path(), Path::new("/state/starling/79d4a1215fb82c22"));
    }
}

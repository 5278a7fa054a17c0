//! The folder that `starling start` chooses for a store, and its record of the application to which it belongs.
//!
//! Invariant: a start that may be of another service neither shortens the folder's retention nor becomes its owner,
//! until it has listened on a recorded port.

use std::{
    ffi::OsString,
    fs::{self, DirBuilder},
    io,
    os::unix::{ffi::OsStringExt, fs::DirBuilderExt},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, UNIX_EPOCH},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::durable;

/// A file in the store folder that holds the path of the application's directory, through its release link if it has
/// one.
const DIRECTORY_FILE: &str = "application";
const RECORD_FILE: &str = "owner.json";
/// The retention assumed for a store folder without a record, as releases before 0.8.0 wrote it. This is the largest
/// allowed `replay.ttl`.
const UNKNOWN_TTL: Duration = Duration::from_hours(30 * 24);

/// What the last `starling start` has saved in a store folder about the application that uses it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    /// The application's environment variable `PORT`. `None` in a folder without a record.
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
    /// See [`Owner::start`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) start: Option<String>,
    /// See [`Owner::release`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) release: Option<String>,
}

/// The application that claims a store folder.
#[derive(Debug)]
pub(crate) struct Owner {
    /// The path of its directory that stays valid across deploys.
    pub(crate) directory: PathBuf,
    /// That directory with all links resolved, unless there are none. It identifies the folder if the link is removed.
    pub(crate) release: Option<String>,
    pub(crate) port_variable: String,
    /// A hash of `PORT` and the command. It distinguishes the services of one directory before they listen.
    pub(crate) start: String,
}

/// The path of a store folder that `starling start` has chosen for an application. The folder need not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PrivateStore(PathBuf);

impl PrivateStore {
    pub(super) fn new(path: PathBuf) -> PrivateStore {
        PrivateStore(path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Creates the store folder if necessary, and checks that it is writable. `record` has the ports and the retention
    /// time of the folder's previous run, and `ttl` is the retention time of this run. For `is_tentative`, see
    /// [`Claim::is_tentative`].
    pub(crate) fn claim(
        &self,
        owner: Owner,
        mut record: Record,
        ttl: Duration,
        is_tentative: bool,
    ) -> io::Result<Claim> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
        record.ttl = if record.ports.is_empty() { ttl } else { ttl.max(record.ttl) };
        if !is_tentative {
            self.assign(&owner, &mut record)?;
        }
        self.save(&record)?;
        let is_confirmed = AtomicBool::new(false);
        Ok(Claim { folder: self.clone(), owner, ttl, record: record.into(), is_tentative, is_confirmed })
    }

    /// The directory of the application to which the folder belongs.
    pub(crate) fn directory(&self) -> Option<PathBuf> {
        Some(OsString::from_vec(fs::read(self.0.join(DIRECTORY_FILE)).ok()?).into())
    }

    pub(crate) fn record(&self) -> Record {
        let saved = fs::read(self.0.join(RECORD_FILE)).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let ttl = if persistence::holds_store(&self.0) { UNKNOWN_TTL } else { Duration::ZERO };
        saved.unwrap_or(Record { ttl, ..Record::default() })
    }

    /// Makes `owner` the folder's application. The caller must then save `record`.
    fn assign(&self, owner: &Owner, record: &mut Record) -> io::Result<()> {
        if self.directory().as_ref() != Some(&owner.directory) {
            let saved = durable::replace(&self.0.join(DIRECTORY_FILE), owner.directory.as_os_str().as_encoded_bytes());
            unless_full(saved, || self.directory().is_some())?;
        }
        record.port_variable = Some(owner.port_variable.clone());
        record.start = Some(owner.start.clone());
        record.release.clone_from(&owner.release);
        Ok(())
    }

    /// Writes `record` to the folder, unless the file already has it.
    fn save(&self, record: &Record) -> io::Result<()> {
        let file = self.0.join(RECORD_FILE);
        let text = serde_json::to_vec(record)?;
        if fs::read(&file).is_ok_and(|saved| saved == text) {
            return Ok(rustix::fs::access(&self.0, rustix::fs::Access::WRITE_OK)?);
        }
        unless_full(durable::replace(&file, &text), || self.has_same_limits(record))
    }

    /// Whether the saved record protects the events as `record` would, and so differs only in its hints.
    fn has_same_limits(&self, record: &Record) -> bool {
        let Record { ports, cluster, ttl, expiry, .. } = self.record();
        ports == record.ports && cluster == record.cluster && ttl == record.ttl && expiry == record.expiry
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
}

/// Ignores a full disk if the file's earlier content suffices, so that such a disk does not prevent a restart.
fn unless_full(saved: io::Result<()>, suffices: impl FnOnce() -> bool) -> io::Result<()> {
    let is_full = |error: &io::Error| matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    if saved.as_ref().is_err_and(is_full) && suffices() { Ok(()) } else { saved }
}

/// The store folder that this run of `starling start` uses.
///
/// The folder may belong to another service in the same directory, which shows only when the application listens on a
/// port. Until then ([`Claim::confirm`]), the longer of the previous and the current retention time applies.
#[derive(Debug)]
pub(crate) struct Claim {
    folder: PrivateStore,
    owner: Owner,
    ttl: Duration,
    record: Mutex<Record>,
    is_tentative: bool,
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

    /// Whether a start with another command or `PORT` has left the folder, and no port has been confirmed yet. The node
    /// must not apply its own settings to the stored events meanwhile.
    pub(crate) fn is_tentative(&self) -> bool {
        self.is_tentative && !self.is_confirmed.load(Relaxed)
    }

    /// Whether the folder is known to belong to a service on one of `ports`. Always true after [`Claim::confirm`].
    pub(crate) fn covers(&self, ports: &[u16]) -> bool {
        self.is_confirmed.load(Relaxed) || self.record.lock().ports.iter().any(|port| ports.contains(port))
    }

    /// A port of the service that last used this folder.
    pub(crate) fn port(&self) -> Option<u16> {
        self.record.lock().ports.first().copied()
    }

    /// Records that the application listens on these ports, and applies this start's retention time. This blocks on the
    /// disk.
    pub(crate) fn confirm(&self, ports: &[u16]) -> io::Result<()> {
        let mut record = self.record.lock();
        if !self.is_confirmed.swap(true, Relaxed) {
            record.ports.clear();
            record.ttl = self.ttl;
        }
        record.ports.extend(ports);
        record.ports.sort_unstable();
        record.ports.dedup();
        self.folder.assign(&self.owner, &mut record)?;
        self.folder.save(&record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Written by a member of a cluster that ran with `--replay` and `PORT=8080`.
    const OF_0_8_0: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/owner-0.8.0.json"));

    #[test]
    fn the_record_of_version_0_8_0_is_read() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(RECORD_FILE), OF_0_8_0).unwrap();
        let record = PrivateStore::new(dir.path().to_owned()).record();
        assert_eq!(record.port_variable.as_deref(), Some("8080"));
        assert_eq!(record.ports, [8080]);
        assert_eq!(record.cluster, ["chat-a832229f.test:17946", "dOPxubFYDiQY615TTQBRRc5pQ3VeVMsYWbcfezWWOr8"]);
        assert_eq!((record.ttl, record.expiry), (Duration::from_hours(24), None));
    }
}

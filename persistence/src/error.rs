//! The store's errors, one enum per operation.
//!
//! A refused operation changes nothing. Disk faults stay internal: the supervisor reports them as a degraded status and
//! reopens the store.

use std::{io, path::PathBuf, sync::Arc};

/// Why [`crate::open`] failed. No thread is left running, and no file of a healthy store was modified.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The data directory does not exist and cannot be created, because of a wrong path or a missing permission. An
    /// existing directory that is unusable is not an error: the store starts degraded and retries.
    #[error("data directory {} cannot be made: {source}", dir.display())]
    Directory {
        /// The data directory.
        dir: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// Another process is using the data directory. Each process needs its own.
    #[error("data directory {} is in use by another process", dir.display())]
    Locked {
        /// The data directory.
        dir: PathBuf,
    },
    /// The store was written by a newer version and cannot be read. It is left unchanged.
    #[error("store in {} has schema {found}, this version reads schema {supported}", dir.display())]
    Schema {
        /// The data directory.
        dir: PathBuf,
        /// The schema on disk.
        found: u64,
        /// The schema of this version.
        supported: u64,
    },
    /// A thread of the store could not be spawned.
    #[error("cannot start the store thread: {0}")]
    Thread(io::Error),
}

/// Why a write such as [`crate::Store::append`] or [`crate::Store::put_meta`] was refused. No part of it was accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// A room key exceeds [`crate::ROOM_BYTES_MAX`], a body exceeds 1 GiB, or a marker exceeds
    /// [`crate::MARKER_BYTES_MAX`].
    #[error("a record is larger than the store accepts")]
    TooLarge,
    /// A room key is empty.
    #[error("a record has no room")]
    Unnamed,
    /// The store was closed.
    #[error("the store is closed")]
    Closed,
}

/// Why a read failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// [`crate::QUEUED_READS_MAX`] reads are already queued. The reply callback was not called. Retry later.
    #[error("too many reads are waiting")]
    QueueFull,
    /// The disk cannot be read at present. Read from another node, or retry.
    #[error("the store is degraded: {reason}")]
    Failed {
        /// The cause, for logging.
        reason: Arc<str>,
    },
    /// The store is closed. The reply callback was either not called or called with this error.
    #[error("the store is closed")]
    Closed,
}

/// Why [`crate::Store::close`] did not end cleanly. The next open reports `clean: false`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CloseError {
    /// The last commit failed, so some accepted records are not on disk.
    #[error("{records} records could not be written: {reason}")]
    Unwritten {
        /// The number of accepted records that are not durable.
        records: usize,
        /// Why the disk could not be used.
        reason: Arc<str>,
    },
    /// The disk made no progress for ten seconds, and a write may still be in progress. The process may exit.
    #[error("the store did not finish within its time limit")]
    TimedOut,
    /// The store was already closed.
    #[error("the store is already closed")]
    AlreadyClosed,
}

/// Why the store's files cannot be used, temporarily or permanently.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// A system call failed (no space, no permission, an I/O error). The files may be intact.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// There is too little free space to begin writing.
    #[error("the disk is full")]
    Full,
    /// Another process holds the files.
    #[error("the files are still in use")]
    Busy,
    /// The files do not hold what they should.
    #[error("damaged: {0}")]
    Damaged(String),
    /// A call into the file system did not return.
    #[error("the disk is stalled: a {0} does not return")]
    Stalled(&'static str),
    /// A thread of the store panicked.
    #[error("the {0} thread panicked")]
    Panicked(&'static str),
    /// The session of this thread has ended, and the thread must end too.
    #[error("the store is being reopened")]
    Abandoned,
    /// The files are no longer where they were opened.
    #[error("the files of the store were moved away or deleted")]
    Gone,
    /// A newer version wrote the files.
    #[error("schema {found} is newer than {supported}")]
    Schema { found: u64, supported: u64 },
}

impl Fault {
    /// Whether the disk refuses writes for lack of space.
    pub(crate) fn is_full(&self) -> bool {
        use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
        matches!(self, Fault::Full)
            || matches!(self, Fault::Io(error) if [StorageFull, QuotaExceeded, FileTooLarge].contains(&error.kind()))
    }

    /// Converts a fault in a database that is being created. Damage there must not quarantine the existing history.
    pub(crate) fn in_new_store(self) -> Fault {
        if let Fault::Damaged(reason) = self {
            return Fault::Io(io::Error::other(format!("a new database cannot be written: {reason}")));
        }
        self
    }
}

//! The storage interface of the store, implemented by files on disk, by memory and by a test double.

use std::{collections::BTreeMap, io, ops::Range, path::PathBuf, sync::Arc};

use bytes::Bytes;

use crate::{checkpoint::Checkpoint, error::Fault, frame::FileId, generation::GenerationFile};

/// The free space that the file system needs before a batch is written. It is reserved for checkpoints and compaction.
pub(crate) const WRITE_FREE_BYTES: u64 = 32 * 1024 * 1024;
/// The free space that the file system needs before sled is used. After a failed write, sled's handle is unusable and
/// may block when dropped.
pub(crate) const CATALOG_FREE_BYTES: u64 = 8 * 1024 * 1024;

/// Bytes in the data directory that are not segments.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Overhead {
    /// The schema database and other files that do not grow.
    pub(crate) fixed: u64,
    pub(crate) catalog: u64,
    pub(crate) quarantined: u64,
}

impl Overhead {
    /// The size to which the catalog may grow if its rows take `row_bytes`. sled writes a page several times while it
    /// fills.
    pub(crate) fn catalog_allowance(row_bytes: u64) -> u64 {
        4 * row_bytes + 128 * 1024
    }

    /// The peak size of the fixed files and the catalog, reached while the catalog is being replaced.
    pub(crate) fn peak(&self, row_bytes: u64) -> u64 {
        let allowance = Overhead::catalog_allowance(row_bytes);
        self.fixed + self.catalog.max(allowance) + allowance
    }
}

/// Called between the steps of a long operation. It shows that the disk responds, and fails if the operation is
/// abandoned.
pub(crate) type Progress<'a> = &'a dyn Fn() -> Result<(), Fault>;

/// The segments and the catalog of one store. Several threads call it at once, and any call may block.
pub(crate) trait Volume: Send + Sync {
    /// Writes at the end of a file. Offset 0 creates it.
    fn write(&self, file: FileId, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Replaces existing bytes of a file. Each part comes with its offset.
    fn overwrite(&self, file: FileId, parts: &[(u64, Vec<u8>)]) -> io::Result<()>;

    /// Reads ranges of a file. A range that the file does not hold completely is returned empty, and a
    /// bad sector as zeros.
    fn read(&self, file: FileId, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>>;

    /// Makes the content of a file durable; with `None`, the names of the files.
    fn sync(&self, file: Option<FileId>) -> io::Result<()>;

    /// Gives a file the length `len`, creating it if necessary, or deletes it if `len` is `None`.
    fn truncate(&self, file: FileId, len: Option<u64>) -> io::Result<()>;

    /// All files, with their lengths.
    fn list(&self) -> io::Result<BTreeMap<FileId, u64>>;

    /// Replaces the checkpoint in the catalog, atomically and durably.
    fn save(&self, checkpoint: &Checkpoint, progress: Progress<'_>) -> Result<(), Fault>;

    /// Free bytes on the file system; [`Fault::Gone`] if the store is no longer where it was opened.
    fn free_bytes(&self) -> Result<u64, Fault>;

    /// The space used by files other than segments; `None` for an in-memory volume. This call does not block.
    fn overhead(&self) -> Option<Overhead>;

    /// Deletes the oldest quarantined store.
    fn delete_quarantine(&self);
}

/// Opens a store's volume, at the start and again after a failure.
pub(crate) trait Location: Send {
    /// Opens the volume, creating or migrating it if necessary.
    fn attach(&mut self) -> Result<Arc<dyn Volume>, Fault>;

    /// The last checkpoint of the attached volume; the default if it is new.
    fn checkpoint(&mut self) -> Result<Checkpoint, Fault>;

    /// Moves the store away, so that the next `attach` creates an empty one. Returns where it went.
    fn quarantine(&mut self) -> Result<PathBuf, Fault>;

    /// Reads the generation file, which is kept outside the store.
    fn read_generation(&self) -> GenerationFile;

    /// Writes the generation file. The generation must already be durable in the store.
    fn write_generation(&mut self, generation: u64) -> Result<(), Fault>;
}

//! The volume that keeps everything in memory, for `store.kind = "memory"` and for tests.

use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    path::PathBuf,
    sync::{Arc, Mutex},
};

use bytes::Bytes;

use crate::{
    checkpoint::Checkpoint,
    codec::to_usize,
    error::Fault,
    frame::FileId,
    generation::GenerationFile,
    signal::lock,
    volume::{Location, Overhead, Progress, Volume},
};

/// Files as byte vectors.
#[derive(Debug, Default)]
pub(crate) struct MemoryVolume {
    files: Mutex<BTreeMap<FileId, Vec<u8>>>,
}

impl Volume for MemoryVolume {
    fn write(&self, file: FileId, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut files = lock(&self.files);
        let content = files.entry(file).or_default();
        content.truncate(to_usize(offset));
        if content.capacity() - content.len() < bytes.len() {
            // Doubling would take up to twice the memory that the budget counts.
            content.reserve_exact(bytes.len().max(content.len() / 16));
        }
        content.extend_from_slice(bytes);
        Ok(())
    }

    fn overwrite(&self, file: FileId, parts: &[(u64, Vec<u8>)]) -> io::Result<()> {
        let mut files = lock(&self.files);
        let content = files.get_mut(&file).ok_or(io::ErrorKind::NotFound)?;
        parts.iter().for_each(|(offset, bytes)| content[to_usize(*offset)..][..bytes.len()].copy_from_slice(bytes));
        Ok(())
    }

    fn read(&self, file: FileId, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        let files = lock(&self.files);
        let content = files.get(&file).ok_or(io::ErrorKind::NotFound)?;
        let part = |range: &Range<u64>| content.get(to_usize(range.start)..to_usize(range.end)).unwrap_or_default();
        Ok(ranges.iter().map(part).map(Bytes::copy_from_slice).collect())
    }

    fn sync(&self, _: Option<FileId>) -> io::Result<()> {
        Ok(())
    }

    fn truncate(&self, file: FileId, len: Option<u64>) -> io::Result<()> {
        let mut files = lock(&self.files);
        match len {
            Some(len) => files.entry(file).or_default().truncate(to_usize(len)),
            None => drop(files.remove(&file)),
        }
        Ok(())
    }

    fn list(&self) -> io::Result<BTreeMap<FileId, u64>> {
        Ok(lock(&self.files).iter().map(|(file, content)| (*file, content.len() as u64)).collect())
    }

    fn save(&self, _: &Checkpoint, _: Progress<'_>) -> Result<(), Fault> {
        Ok(())
    }

    fn free_bytes(&self) -> Result<u64, Fault> {
        Ok(u64::MAX)
    }

    fn overhead(&self) -> Option<Overhead> {
        None
    }

    fn delete_quarantine(&self) {}
}

/// The location of a store that starts empty.
#[derive(Debug, Default)]
pub(crate) struct Memory(Arc<MemoryVolume>);

impl Location for Memory {
    fn attach(&mut self) -> Result<Arc<dyn Volume>, Fault> {
        Ok(self.0.clone())
    }

    fn checkpoint(&mut self) -> Result<Checkpoint, Fault> {
        Ok(Checkpoint::default())
    }

    fn quarantine(&mut self) -> Result<PathBuf, Fault> {
        *self = Memory::default();
        Ok(PathBuf::new())
    }

    fn read_generation(&self) -> GenerationFile {
        GenerationFile::Absent
    }

    fn write_generation(&mut self, _: u64) -> Result<(), Fault> {
        Ok(())
    }
}

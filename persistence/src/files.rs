//! The volume on disk: segments in `segments/`, and the catalog beside them.
//!
//! Invariant: only the last two files that were written stay open, and only until the next sync. A store of any size
//! therefore needs few file descriptors, and a file that was deleted is noticed before its writes count as durable.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    ops::Range,
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use rustix::io::Errno;

use crate::{
    catalog::Catalog,
    checkpoint::Checkpoint,
    codec::to_usize,
    error::Fault,
    frame::FileId,
    fsutil, quarantine,
    signal::lock,
    sled_engine::{MAIN_FILE, Options},
    volume::{Overhead, Progress, Volume},
};

pub(crate) const SEGMENTS_DIR: &str = "segments";
/// An allowance for the lock, the generation and other small files of the data directory.
const SMALL_FILES_BYTES: u64 = 16 * 1024;

/// The unit in which a disk loses data.
const SECTOR_BYTES: u64 = 4096;
/// More unreadable sectors in one range are taken to be a failure of the whole disk.
const BAD_SECTORS_MAX: usize = 256;

type OpenFile = (FileId, Arc<File>);

/// The files of one store.
pub(crate) struct Files {
    data_dir: PathBuf,
    segments: PathBuf,
    /// Device and inode of `segments`.
    identity: (u64, u64),
    catalog: Mutex<Catalog>,
    overhead: Mutex<Overhead>,
    /// The open handles of the last-written log file and the last-written file of message bodies. They are cached so
    /// that a write for which a caller is waiting need not reopen them.
    written: Mutex<[Option<OpenFile>; 2]>,
}

impl Files {
    /// Opens the store in `root`, a directory of the current schema within `data_dir`.
    pub(crate) fn open(data_dir: &Path, root: &Path, options: Options) -> Result<Files, Fault> {
        let segments = root.join(SEGMENTS_DIR);
        fsutil::create_private_dir(&segments)?;
        let (found, catalog) = (fs::metadata(&segments)?, Catalog::new(root, options)?);
        let fixed = SMALL_FILES_BYTES + fsutil::size(&root.join(MAIN_FILE));
        let overhead =
            Mutex::new(Overhead { fixed, catalog: catalog.bytes(), quarantined: quarantine::bytes(data_dir) });
        let (data_dir, identity) = (data_dir.to_path_buf(), (found.dev(), found.ino()));
        Ok(Files { data_dir, segments, identity, catalog: Mutex::new(catalog), overhead, written: Mutex::default() })
    }

    /// Reads a range again after an I/O error, with zeros in place of the sectors that fail. It fails unless the disk
    /// works otherwise, so that an outage is not mistaken for damage.
    fn read_by_sector(&self, file: &File, range: &Range<u64>) -> io::Result<Vec<u8>> {
        let (mut bytes, mut at, mut bad) = (Vec::new(), range.start, 0);
        fsutil::probe(&self.segments)?;
        while at < range.end {
            let sector = at..(at + 1).next_multiple_of(SECTOR_BYTES).min(range.end);
            match read_range(file, &sector) {
                Err(error) if is_unreadable(&error) && bad < BAD_SECTORS_MAX => {
                    bad += 1;
                    bytes.resize(to_usize(sector.end - range.start), 0);
                }
                outcome => bytes.extend(outcome?),
            }
            at = sector.end;
        }
        fsutil::probe(&self.segments).map(|()| bytes)
    }

    fn open_for_write(&self, file: FileId, may_create: bool) -> io::Result<Arc<File>> {
        let place = usize::from(matches!(file, FileId::Bodies(_)));
        if let Some((_, open)) = lock(&self.written)[place].as_ref().filter(|(id, _)| *id == file) {
            return Ok(open.clone());
        }
        let open = Arc::new(File::options().write(true).create(may_create).truncate(false).open(self.path(file))?);
        lock(&self.written)[place] = Some((file, open.clone()));
        Ok(open)
    }

    fn close_written(&self) {
        *lock(&self.written) = Default::default();
    }

    fn path(&self, file: FileId) -> PathBuf {
        self.segments.join(match file {
            FileId::Log(id) => format!("{id:010}.log"),
            FileId::Bodies(id) => format!("{id:010}.bodies"),
        })
    }
}

fn read_range(file: &File, range: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; to_usize(range.end - range.start)];
    file.read_exact_at(&mut bytes, range.start).map(|()| bytes)
}

fn is_unreadable(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::IO)
}

fn parse_name(name: &str) -> Option<FileId> {
    match name.split_once('.')? {
        (id, "log") => id.parse().ok().map(FileId::Log),
        (id, "bodies") => id.parse().ok().map(FileId::Bodies),
        _ => None,
    }
}

impl Volume for Files {
    fn write(&self, file: FileId, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.open_for_write(file, offset == 0)?.write_all_at(bytes, offset)
    }

    fn overwrite(&self, file: FileId, parts: &[(u64, Vec<u8>)]) -> io::Result<()> {
        let file = File::options().write(true).open(self.path(file))?;
        parts.iter().try_for_each(|(offset, bytes)| file.write_all_at(bytes, *offset))
    }

    fn read(&self, file: FileId, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        let file = match File::open(self.path(file)) {
            // The directory is still in its place, so only this file is lost.
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.free_bytes().is_ok() => {
                return Ok(vec![Bytes::new(); ranges.len()]);
            }
            file => file?,
        };
        let read = |range: &Range<u64>| {
            let again = |error| if is_unreadable(&error) { self.read_by_sector(&file, range) } else { Err(error) };
            match read_range(&file, range).or_else(again) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(Bytes::new()),
                outcome => outcome.map(Bytes::from),
            }
        };
        ranges.iter().map(read).collect()
    }

    fn sync(&self, file: Option<FileId>) -> io::Result<()> {
        self.close_written();
        file.map_or_else(|| fsutil::sync(&self.segments), |file| File::open(self.path(file))?.sync_data())
    }

    fn truncate(&self, file: FileId, len: Option<u64>) -> io::Result<()> {
        self.close_written();
        let path = self.path(file);
        len.map_or_else(
            || fsutil::remove(&path),
            |len| File::options().write(true).create(true).truncate(false).open(&path)?.set_len(len),
        )
    }

    fn list(&self) -> io::Result<BTreeMap<FileId, u64>> {
        let mut files = BTreeMap::new();
        for entry in fs::read_dir(&self.segments)? {
            let entry = entry?;
            if let Some(file) = entry.file_name().to_str().and_then(parse_name) {
                files.insert(file, entry.metadata()?.len());
            }
        }
        Ok(files)
    }

    fn save(&self, checkpoint: &Checkpoint, progress: Progress<'_>) -> Result<(), Fault> {
        let mut catalog = lock(&self.catalog);
        catalog.save(checkpoint, progress)?;
        let bytes = catalog.bytes();
        lock(&self.overhead).catalog = bytes;
        Ok(())
    }

    fn free_bytes(&self) -> Result<u64, Fault> {
        match fs::metadata(&self.segments) {
            Ok(found) if (found.dev(), found.ino()) == self.identity => Ok(fsutil::free_bytes(&self.segments)?),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            Ok(_) | Err(_) => Err(Fault::Gone),
        }
    }

    fn overhead(&self) -> Option<Overhead> {
        Some(*lock(&self.overhead))
    }

    fn delete_quarantine(&self) {
        // A quarantined store that cannot be deleted no longer counts against the budget. Otherwise that space could
        // never be used.
        let remaining = if quarantine::delete_oldest(&self.data_dir) { quarantine::bytes(&self.data_dir) } else { 0 };
        lock(&self.overhead).quarantined = remaining;
    }
}

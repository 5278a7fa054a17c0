//! Tests of the whole store on real files, through a volume that can block, fail or run out of space.

mod damage;
mod erasure;
mod faults;
mod model;
mod retention;
mod space;

use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
        mpsc,
    },
    thread,
    time::Duration,
};

use bytes::Bytes;

use crate::{
    Config, Cursor, Opened, Page, Query, ReadError, Record, ScanPage, Store,
    budget::Budget,
    checkpoint::Checkpoint,
    clock,
    directory::Directory,
    error::Fault,
    frame::FileId,
    generation::GenerationFile,
    store::open_at,
    supervisor::Settings,
    volume::{Location, Overhead, Progress, Volume},
};

pub(crate) const NOW: u64 = 1_790_000_000_000;
const TIMEOUT: Duration = Duration::from_secs(60);
const NEVER: Duration = Duration::from_secs(3600);
const MIB: u64 = 1 << 20;

/// The faults that a test can switch on.
#[derive(Default)]
struct Faults {
    /// Writes, syncs and opens fail.
    broken: AtomicBool,
    /// The file system reports too little free space for writing.
    full: AtomicBool,
    /// The file system reports no free space at all.
    exhausted: AtomicBool,
    /// The next call of this name blocks until the sender is dropped.
    trap: Mutex<Option<(&'static str, mpsc::Receiver<()>)>>,
    syncs: AtomicU64,
    /// Whether this test wrapper forwards syncs to the real volume, which then notices a deleted file.
    syncs_files: AtomicBool,
    bytes_read: AtomicU64,
}

impl Faults {
    fn enter(&self, call: &str) -> io::Result<()> {
        let trap = self.trap.lock().unwrap().take_if(|(name, _)| *name == call);
        if let Some((_, released)) = trap {
            released.recv().unwrap_err();
        }
        if self.broken.load(SeqCst) && call != "read" { Err(io::Error::from_raw_os_error(5)) } else { Ok(()) }
    }
}

struct Faulty<T>(T, Arc<Faults>);

impl Location for Faulty<Directory> {
    fn attach(&mut self) -> Result<Arc<dyn Volume>, Fault> {
        self.1.enter("attach")?;
        Ok(Arc::new(Faulty(self.0.attach()?, Arc::clone(&self.1))))
    }
    fn checkpoint(&mut self) -> Result<Checkpoint, Fault> {
        self.0.checkpoint()
    }
    fn quarantine(&mut self) -> Result<PathBuf, Fault> {
        self.0.quarantine()
    }
    fn read_generation(&self) -> GenerationFile {
        self.0.read_generation()
    }
    fn write_generation(&mut self, generation: u64) -> Result<(), Fault> {
        self.0.write_generation(generation)
    }
}

impl Volume for Faulty<Arc<dyn Volume>> {
    fn write(&self, file: FileId, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.1.enter("write").and_then(|()| self.0.write(file, offset, bytes))
    }
    fn overwrite(&self, file: FileId, parts: &[(u64, Vec<u8>)]) -> io::Result<()> {
        self.1.enter("overwrite").and_then(|()| self.0.overwrite(file, parts))
    }
    fn read(&self, file: FileId, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        self.1.bytes_read.fetch_add(ranges.iter().map(|range| range.end - range.start).sum(), SeqCst);
        self.1.enter("read").and_then(|()| self.0.read(file, ranges))
    }
    fn sync(&self, file: Option<FileId>) -> io::Result<()> {
        self.1.syncs.fetch_add(1, SeqCst);
        // No test here simulates a power failure, so the real sync is usually skipped to save time.
        self.1.enter("sync").and_then(|()| if self.1.syncs_files.load(SeqCst) { self.0.sync(file) } else { Ok(()) })
    }
    fn truncate(&self, file: FileId, len: Option<u64>) -> io::Result<()> {
        self.1.enter("truncate").and_then(|()| self.0.truncate(file, len))
    }
    fn list(&self) -> io::Result<BTreeMap<FileId, u64>> {
        self.0.list()
    }
    fn save(&self, checkpoint: &Checkpoint, progress: Progress<'_>) -> Result<(), Fault> {
        self.1.enter("save")?;
        self.0.save(checkpoint, progress)
    }
    fn free_bytes(&self) -> Result<u64, Fault> {
        if self.1.exhausted.load(SeqCst) {
            return Ok(0);
        }
        if self.1.full.load(SeqCst) { Ok(16 * MIB) } else { self.0.free_bytes() }
    }
    fn overhead(&self) -> Option<Overhead> {
        self.0.overhead()
    }
    fn delete_quarantine(&self) {
        self.0.delete_quarantine();
    }
}

/// A data directory, its faults, and the settings with which it is opened.
struct Rig {
    dir: tempfile::TempDir,
    faults: Arc<Faults>,
    settings: Settings,
}

impl Rig {
    /// A store whose watchdog never reports a stall.
    fn new() -> Rig {
        let (budget, commit_interval) = (Budget::new(NEVER, 16 * MIB), Duration::from_millis(1));
        let settings = Settings { budget, commit_interval, tick: NEVER };
        Rig { dir: tempfile::tempdir().unwrap(), faults: Arc::default(), settings }
    }

    /// A new rig and its open store.
    fn started() -> (Rig, Store) {
        let rig = Rig::new();
        let store = rig.open().store;
        (rig, store)
    }

    fn with(change: impl FnOnce(&mut Settings)) -> Rig {
        let mut rig = Rig::new();
        change(&mut rig.settings);
        rig
    }

    fn open(&self) -> Opened {
        self.open_on(NOW)
    }

    fn open_on(&self, now_ms: u64) -> Opened {
        let location = Faulty(Directory::new(Config::new(self.dir.path())), Arc::clone(&self.faults));
        open_at(Box::new(location), PathBuf::new(), self.settings, None, now_ms).unwrap()
    }

    /// Blocks the next call of this name until the result is dropped.
    fn block(&self, call: &'static str) -> mpsc::Sender<()> {
        let (release, released) = mpsc::channel();
        *self.faults.trap.lock().unwrap() = Some((call, released));
        release
    }

    fn is_blocked(&self) -> bool {
        self.faults.trap.lock().unwrap().is_none()
    }

    /// A copy of the data directory as it would be if the process were killed now.
    fn killed(&self) -> Rig {
        let copy = Rig { settings: self.settings, ..Rig::new() };
        crate::copy_store(self.dir.path(), copy.dir.path()).unwrap();
        copy
    }

    /// The segment files with this extension, oldest first.
    fn files(&self, extension: &str) -> Vec<PathBuf> {
        let all =
            std::fs::read_dir(self.dir.path().join("history/segments")).unwrap().map(|entry| entry.unwrap().path());
        let mut files: Vec<_> = all.filter(|path| path.extension().unwrap() == extension).collect();
        files.sort();
        files
    }

    fn catalog(&self) -> PathBuf {
        crate::fsutil::numbered(&self.dir.path().join("history"), "catalog-").unwrap().pop().unwrap().1
    }

    fn file_bytes(&self) -> u64 {
        crate::fsutil::size(self.dir.path())
    }
}

pub(crate) fn flip(file: &Path, at: usize) {
    let mut bytes = std::fs::read(file).unwrap();
    bytes[at] ^= 0x10;
    std::fs::write(file, bytes).unwrap();
}

fn record(n: u64) -> Record {
    Record { slot: 1, room: Bytes::from_static(b"/\0a"), n, time_ms: NOW + n, body: format!("body {n:5}").into() }
}

fn query() -> Query {
    let Record { slot, room, .. } = record(0);
    let (limit, max_bytes, keep) = (usize::MAX, usize::MAX, usize::MAX);
    Query { slot, room, after: 0, upto: u64::MAX, limit, max_bytes, newest: true, keep }
}

fn read(store: &Store, query: Query) -> Result<Page, ReadError> {
    let (reply, page) = mpsc::channel();
    store.read(query, move |page| reply.send(page).unwrap())?;
    page.recv_timeout(TIMEOUT).unwrap()
}

/// The offsets of the room of [`record`].
fn offsets(store: &Store) -> Vec<u64> {
    read(store, query()).unwrap().records.iter().map(|record| record.n).collect()
}

fn scan_slot(store: &Store, slot: u16, after: u64, max_bytes: usize) -> ScanPage {
    let (reply, page) = mpsc::channel();
    store.scan_slot(slot, after.into(), max_bytes, move |page| reply.send(page).unwrap()).unwrap();
    page.recv_timeout(TIMEOUT).unwrap().unwrap()
}

/// All records, scanned in small pages.
pub(crate) fn everything(store: &Store) -> Vec<Record> {
    let (mut records, mut next) = (Vec::new(), Some(Cursor::default()));
    while let Some(cursor) = next {
        let (reply, page) = mpsc::channel();
        store.scan(|_| true, cursor, 30_000, move |page| reply.send(page).unwrap()).unwrap();
        let page = page.recv_timeout(TIMEOUT).unwrap().unwrap();
        records.extend(page.records);
        next = page.next;
    }
    records
}

fn confirmation(store: &Store) -> mpsc::Receiver<bool> {
    let (reply, confirmed) = mpsc::channel();
    // A test may have stopped waiting for the reply.
    store.confirm(move |durable| _ = reply.send(durable));
    confirmed
}

fn confirm(store: &Store) -> bool {
    confirmation(store).recv_timeout(TIMEOUT).unwrap()
}

#[track_caller]
fn until(condition: impl Fn() -> bool) {
    let deadline = clock::now() + TIMEOUT;
    while !condition() {
        assert!(clock::now() < deadline, "the condition never became true");
        thread::sleep(Duration::from_millis(2));
    }
}

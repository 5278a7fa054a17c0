//! An open store: a volume and its index, with the operations that keep them consistent.
//!
//! Invariants:
//! - The index is never locked during I/O, so a slow disk delays only the thread that uses it.
//! - Bodies are written before their frame, and a frame is written before it is added to the index.
//! - A checkpoint is saved only after everything it refers to is synced, and a segment is deleted only after a
//!   checkpoint without it is saved.
//! - After any error the `Disk` is abandoned, and a new one is loaded from the files.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;

use crate::{
    budget::{Budget, Space},
    checkpoint::{Checkpoint, Run},
    error::Fault,
    frame::{self, FileId, Header, Item},
    index::{Cutoff, End, Index, RecordLocation, Removal},
    signal::lock,
    volume::Volume,
    watchdog::Watchdog,
    write::{self, Write},
};

/// The maximum size of one write call, so that a large record is not copied whole and the watchdog sees progress.
const WRITE_BYTES: usize = 2 * 1024 * 1024;
/// A checkpoint is due after this many appended bytes. This bounds the data to verify after a crash.
const CHECKPOINT_BYTES: u64 = 64 * 1024 * 1024;

/// The files written since the last sync.
#[derive(Debug, Default)]
struct Unsynced {
    files: BTreeSet<FileId>,
    has_new_files: bool,
}

/// A volume and its index.
pub(crate) struct Disk {
    volume: Arc<dyn Volume>,
    watchdog: Watchdog,
    budget: Budget,
    /// The retention that the caller needs now, if it exceeds that of `budget`.
    retention_ms: AtomicU64,
    /// The memory that the caller allows now, if it is below that of `budget`.
    max_bytes: AtomicU64,
    /// Whether the periodic sweep applies the limits of single rooms.
    sweeps_rooms: AtomicBool,
    /// The size of the readable records that a full store has removed.
    evicted: AtomicU64,
    index: Mutex<Index>,
    /// Lock order: `index` first, then this.
    unsynced: Mutex<Unsynced>,
    /// Held during a sync, so that a second one does not return before the files of the first are durable.
    syncing: Mutex<()>,
    saved: Mutex<Arc<Checkpoint>>,
    /// Bytes that compaction has copied since the last checkpoint. It changes only while `index` is locked.
    copied: AtomicU64,
    /// Bytes that were appended since the last checkpoint.
    appended: AtomicU64,
}

impl Disk {
    /// Creates an open store. `index` must reflect the checkpoint `saved` and the frames after it.
    pub(crate) fn new(
        volume: Arc<dyn Volume>,
        watchdog: Watchdog,
        budget: Budget,
        saved: Arc<Checkpoint>,
        index: Index,
    ) -> Disk {
        let replayed = index
            .segments()
            .iter()
            .filter(|(id, it)| saved.segments.get(id).is_none_or(|listed| listed.log_len != it.state().log_len));
        let files: BTreeSet<_> = replayed.flat_map(|(id, _)| FileId::both(id)).collect();
        let unsynced = Mutex::new(Unsynced { has_new_files: !files.is_empty(), files });
        let (index, saved, syncing, copied) = (index.into(), saved.into(), Mutex::default(), AtomicU64::new(0));
        let (retention_ms, appended) = (AtomicU64::new(0), AtomicU64::new(0));
        let (max_bytes, evicted) = (AtomicU64::new(u64::MAX), AtomicU64::new(0));
        Disk {
            volume,
            watchdog,
            budget,
            retention_ms,
            max_bytes,
            sweeps_rooms: AtomicBool::new(false),
            evicted,
            index,
            unsynced,
            syncing,
            saved,
            copied,
            appended,
        }
    }

    pub(crate) fn budget(&self) -> Budget {
        self.budget.retaining(self.retention_ms.load(Relaxed)).within(self.max_bytes.load(Relaxed))
    }

    pub(crate) fn limit_to(&self, max_bytes: u64) {
        self.max_bytes.store(max_bytes, Relaxed);
    }

    pub(crate) fn sweep_rooms(&self) {
        self.sweeps_rooms.store(true, Relaxed);
    }

    pub(crate) fn sweeps_rooms(&self) -> bool {
        self.sweeps_rooms.load(Relaxed)
    }

    /// Whether the records take memory: the volume has no files, or the caller limits them as memory.
    pub(crate) fn is_in_memory(&self) -> bool {
        self.volume.overhead().is_none() || self.max_bytes.load(Relaxed) < u64::MAX
    }

    pub(crate) fn note_evicted(&self, bytes: u64) {
        self.evicted.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn evicted_bytes(&self) -> u64 {
        self.evicted.load(Relaxed)
    }

    /// Keeps records for this long, or for the retention with which the store was opened if that is longer.
    pub(crate) fn retain_for(&self, retention: Duration) {
        self.retention_ms.store(u64::try_from(retention.as_millis()).unwrap_or(u64::MAX), Relaxed);
    }

    pub(crate) fn watchdog(&self) -> &Watchdog {
        &self.watchdog
    }

    pub(crate) fn index(&self) -> Result<MutexGuard<'_, Index>, Fault> {
        let index = lock(&self.index);
        self.watchdog.check().map(|()| index)
    }

    /// Stops all further use, and returns the index and the last checkpoint.
    pub(crate) fn abandon(&self) -> (Index, Arc<Checkpoint>) {
        self.watchdog.fence();
        let index = std::mem::take(&mut *lock(&self.index));
        (index, self.saved())
    }

    /// The last checkpoint that was saved.
    pub(crate) fn saved(&self) -> Arc<Checkpoint> {
        Arc::clone(&lock(&self.saved))
    }

    pub(crate) fn space(&self) -> Result<Space, Fault> {
        Ok(self.budget().space(&*self.index()?, self.volume.overhead(), self.copied.load(Relaxed)))
    }

    /// The size of all files; `None` in memory.
    pub(crate) fn file_bytes(&self) -> Result<Option<u64>, Fault> {
        let segments = self.index()?.segments().totals().bytes;
        Ok(self.volume.overhead().map(|other| segments + other.fixed + other.catalog + other.quarantined))
    }

    pub(crate) fn free_bytes(&self) -> Result<u64, Fault> {
        self.watchdog.run_steps("check of the free space", |_| self.volume.free_bytes())
    }

    pub(crate) fn is_checkpoint_due(&self) -> bool {
        self.appended.load(Relaxed) >= CHECKPOINT_BYTES
    }

    pub(crate) fn has_quarantine(&self) -> bool {
        self.volume.overhead().is_some_and(|overhead| overhead.quarantined > 0)
    }

    pub(crate) fn delete_quarantine(&self) {
        self.volume.delete_quarantine();
    }

    /// Reads one range; the result is empty unless the file holds all of it.
    pub(crate) fn read_range(&self, file: FileId, range: Range<u64>) -> Result<Bytes, Fault> {
        Ok(self.read(file, &[range])?.pop().unwrap_or_default())
    }

    fn read(&self, file: FileId, ranges: &[Range<u64>]) -> Result<Vec<Bytes>, Fault> {
        self.watchdog.run("read", || self.volume.read(file, ranges))
    }

    /// Reads the checksum and body of each record, opening each file once. Nothing is verified.
    pub(crate) fn read_stored(&self, records: &[(Header<'_>, RecordLocation)]) -> Result<Vec<Bytes>, Fault> {
        let mut by_segment: BTreeMap<u64, (Vec<usize>, Vec<_>)> = BTreeMap::new();
        for (at, (header, place)) in records.iter().enumerate() {
            let (positions, ranges) = by_segment.entry(place.segment).or_default();
            positions.push(at);
            ranges.push(place.offset..place.offset + header.stored_len());
        }
        let mut stored = vec![Bytes::new(); records.len()];
        for (segment, (positions, ranges)) in by_segment {
            for (at, bytes) in positions.into_iter().zip(self.read(FileId::Bodies(segment), &ranges)?) {
                stored[at] = bytes;
            }
        }
        Ok(stored)
    }

    /// Writes one frame, without a sync. `applied` runs while the index is still locked, so that a reader finds each
    /// write either in the queue or in the index.
    pub(crate) fn append(&self, writes: &[Write], now_ms: u64, applied: impl FnOnce(&Index)) -> Result<(), Fault> {
        let items: Vec<Item<'_>> = writes.iter().map(Write::item).collect();
        let (end, number) = {
            let mut index = self.index()?;
            let (number, segments) = (index.next_frame(), index.segments_mut());
            let size: u64 = items.iter().map(Item::size).sum();
            self.appended.fetch_add(size, Relaxed);
            let bytes_max = self.budget().segment_bytes(segments.totals().bytes).saturating_sub(size);
            let id = segments.pin_head(bytes_max, self.budget().segment_age_ms(), now_ms);
            (segments.end(id), number)
        };
        let records = writes.iter().filter_map(|write| if let Write::Record(it) = write { Some(it) } else { None });
        let bodies: Vec<_> = records.map(|it| (write::header(it).checksum(&it.body), &it.body[..])).collect();
        let frame = frame::encode(number, &items);
        self.write(end, bodies.iter().flat_map(|(checksum, body)| [&checksum[..], body]), &frame)?;

        let mut index = self.index()?;
        index.apply(end.segment, frame.len() as u64, &items);
        index.segments_mut().unpin(end.segment);
        let mut unsynced = lock(&self.unsynced);
        unsynced.has_new_files |= end.log_len == 0;
        unsynced.files.insert(FileId::Log(end.segment));
        unsynced.files.extend((!bodies.is_empty()).then_some(FileId::Bodies(end.segment)));
        applied(&index);
        Ok(())
    }

    /// Writes a frame of records that compaction copies. They count against its reserve until the next checkpoint.
    /// `apply` must add them to the index.
    pub(crate) fn write_copies(
        &self,
        end: End,
        stored: &[Bytes],
        frame: &[u8],
        apply: impl FnOnce(&mut Index),
    ) -> Result<(), Fault> {
        self.write(end, stored.iter().map(|stored| &stored[..]), frame)?;
        let mut index = self.index()?;
        apply(&mut index);
        self.copied.fetch_add((frame.len() + stored.iter().map(Bytes::len).sum::<usize>()) as u64, Relaxed);
        Ok(())
    }

    /// Replaces parts of a segment's bodies. The next [`Disk::sync`] makes that durable.
    pub(crate) fn overwrite(&self, segment: u64, parts: &[(u64, Vec<u8>)]) -> Result<(), Fault> {
        if !parts.is_empty() {
            self.watchdog.run("write", || self.volume.overwrite(FileId::Bodies(segment), parts))?;
            lock(&self.unsynced).files.insert(FileId::Bodies(segment));
        }
        Ok(())
    }

    /// Writes and syncs a new segment of one frame, which the index does not hold yet.
    pub(crate) fn write_segment(&self, segment: u64, stored: &[Bytes], frame: &[u8]) -> Result<(), Fault> {
        self.write(End { segment, log_len: 0, bodies_len: 0 }, stored.iter().map(|stored| &stored[..]), frame)?;
        let mut files = FileId::both(segment).map(Some).into_iter().chain([None]);
        files.try_for_each(|file| self.watchdog.run("sync", || self.volume.sync(file)))
    }

    /// Syncs the files of a segment that compaction wrote.
    pub(crate) fn sync_copies(&self, segment: u64) -> Result<(), Fault> {
        self.sync_files(FileId::both(segment), true)
    }

    /// Makes durable all frames that were applied when `observe` ran. Returns the result of `observe` and the next
    /// frame number at that moment.
    pub(crate) fn sync<T>(&self, observe: impl FnOnce() -> T) -> Result<(T, u64), Fault> {
        let _syncing = lock(&self.syncing);
        let (unsynced, position) = {
            let index = self.index()?;
            let unsynced = std::mem::take(&mut *lock(&self.unsynced));
            (unsynced, (observe(), index.next_frame()))
        };
        let synced = self.sync_files(unsynced.files, unsynced.has_new_files);
        // These files are no longer marked unsynced. If this sync failed, fence the disk so that a later one cannot
        // report success.
        synced.inspect_err(|_| self.watchdog.fence()).map(|()| position)
    }

    /// Saves a checkpoint unless nothing changed, and deletes the segments that it does not need. Returns their count.
    /// `sync` must call [`Disk::sync`]. Only one thread may save checkpoints.
    pub(crate) fn checkpoint(&self, run: Run, sync: impl FnOnce() -> Result<(), Fault>) -> Result<usize, Fault> {
        self.appended.store(0, Relaxed);
        let (checkpoint, obsolete) = self.index()?.checkpoint(run);
        if checkpoint != **lock(&self.saved) {
            sync()?;
            self.save(checkpoint)?;
        }
        obsolete.iter().flat_map(|id| FileId::both(*id)).try_for_each(|file| self.truncate(file, None))?;
        // Update the space accounting in one step, or the writer would see space that is not free.
        let mut index = self.index()?;
        obsolete.iter().for_each(|id| index.segments_mut().remove(*id));
        self.copied.store(0, Relaxed);
        Ok(obsolete.len())
    }

    /// Saves the first checkpoint of a session, and removes data that a crash or failure left beyond it.
    pub(crate) fn begin(&self, run: Run) -> Result<(), Fault> {
        let (checkpoint, obsolete) = self.index()?.checkpoint(run);
        // Zeros take the place of lost bodies. Their records count as damaged.
        for file in checkpoint.short_files(&self.list()?) {
            self.truncate(file, checkpoint.file_len(file))?;
        }
        lock(&self.unsynced).files.retain(|file| checkpoint.file_len(*file).is_some());
        self.sync(|| ())?;
        self.save(checkpoint)?;
        let mut index = self.index()?;
        obsolete.into_iter().for_each(|id| index.segments_mut().remove(id));
        drop(index);
        let saved = self.saved();
        for (file, len) in self.list()? {
            let needed = saved.file_len(file);
            if needed != Some(len) {
                self.truncate(file, needed)?;
            }
        }
        Ok(())
    }

    /// Marks the segments of the last checkpoint whose files are missing or too short, and fails if no file is left.
    /// Only the thread that saves checkpoints may call it.
    pub(crate) fn check_files(&self) -> Result<(), Fault> {
        let saved = self.saved();
        let found = self.list()?;
        for file in saved.short_files(&found) {
            if found.is_empty() {
                return Err(Fault::Gone);
            }
            self.index()?.segments_mut().mark_broken(file.segment());
        }
        Ok(())
    }

    /// Removes the records up to `cutoff` from the index, and returns their count.
    pub(crate) fn trim(&self, cutoff: Cutoff, now_ms: u64, removal: Removal) -> Result<usize, Fault> {
        let slots = self.index()?.slots().len();
        let trim = |slot| {
            let mut index = self.index()?;
            let before = index.segments().totals().live_bytes;
            let count = index.trim(slot, cutoff, now_ms, removal);
            if matches!(removal, Removal::Eviction) {
                self.note_evicted(before - index.segments().totals().live_bytes);
            }
            Ok(count)
        };
        (0..slots).map(trim).sum()
    }

    pub(crate) fn expire(&self, now_ms: u64) -> Result<(), Fault> {
        let Some(time_ms) = self.budget().expired_ms(now_ms) else { return Ok(()) };
        self.trim(Cutoff::at(time_ms), now_ms, Removal::Expiry).map(drop)
    }

    fn list(&self) -> Result<BTreeMap<FileId, u64>, Fault> {
        self.watchdog.run_steps("listing of the files", |_| Ok(self.volume.list()?))
    }

    fn save(&self, checkpoint: Checkpoint) -> Result<(), Fault> {
        self.watchdog.run_steps("checkpoint", |progress| self.volume.save(&checkpoint, progress))?;
        *lock(&self.saved) = Arc::new(checkpoint);
        Ok(())
    }

    fn write<'a>(&self, end: End, bodies: impl Iterator<Item = &'a [u8]>, frame: &[u8]) -> Result<(), Fault> {
        let write = |file, offset, bytes: &[u8]| self.watchdog.run("write", || self.volume.write(file, offset, bytes));
        let (mut offset, mut buffer) = (end.bodies_len, Vec::new());
        for part in bodies.flat_map(|part| part.chunks(WRITE_BYTES)) {
            if buffer.len() + part.len() > WRITE_BYTES {
                write(FileId::Bodies(end.segment), offset, &buffer)?;
                offset += buffer.len() as u64;
                buffer.clear();
            }
            buffer.extend_from_slice(part);
        }
        if !buffer.is_empty() {
            write(FileId::Bodies(end.segment), offset, &buffer)?;
        }
        write(FileId::Log(end.segment), end.log_len, frame)
    }

    fn sync_files(&self, files: impl IntoIterator<Item = FileId>, names: bool) -> Result<(), Fault> {
        for file in files {
            // A segment that holds only markers and forgets has no bodies file.
            if file == FileId::Log(file.segment()) || self.index()?.segments().end(file.segment()).bodies_len > 0 {
                self.watchdog.run("sync", || self.volume.sync(Some(file)))?;
            }
        }
        if names { self.watchdog.run("sync", || self.volume.sync(None)) } else { Ok(()) }
    }

    fn truncate(&self, file: FileId, len: Option<u64>) -> Result<(), Fault> {
        self.watchdog.run("deletion", || self.volume.truncate(file, len))
    }
}

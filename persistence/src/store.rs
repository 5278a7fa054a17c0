//! The handle of the store. Its methods queue work and return; only [`open`] and [`Store::close`] block.
//!
//! Invariants:
//! - Appends, forgets, metas and markers form one log, in the order of acceptance. A crash keeps a prefix of it.
//! - A read sees every write that was accepted before it, durable or not.

use std::{
    collections::BTreeMap,
    fmt,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{self, Receiver, RecvTimeoutError},
    },
    time::Duration,
};

use bytes::Bytes;

use crate::{
    AppendError, CloseError, Cursor, Kind, MARKER_BYTES_MAX, OpenError, Opened, Page, Query, ROOM_BYTES_MAX, ReadError,
    Record, Retention, ScanPage, SlotInventory, Stats, Status,
    budget::Budget,
    clock::{self, WallClock},
    directory::Directory,
    error::Fault,
    index::Index,
    memory::Memory,
    opening::{Loss, Opener},
    queue::{Queue, Request, Stop},
    repair::{self, Damage},
    session::CurrentSession,
    signal::lock,
    supervisor::{self, Settings, Supervisor},
    volume::Location,
    write::Write,
};

/// [`Store::close`] gives up when the disk has made no progress for this many seconds.
const CLOSE_TIMEOUT_SECONDS: u32 = 10;
/// The maximum size of a record body or `put_meta` value. It keeps every length on disk within 32 bits.
const BODY_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// Opens the store of `kind` and starts its threads. `now_ms` is the present time in Unix milliseconds: the generation
/// is at least that, and the clock by which records expire starts there.
///
/// A store of schema 2 or 3 is migrated, and a damaged one is rebuilt from its segments ([`Store::was_rebuilt`]). If
/// neither is possible, it is moved to `quarantine-<n>` (the newest two are kept while `max_bytes` has room for them)
/// and an empty one is started, which [`Opened::quarantined`] reports. A disk that cannot be used for now (full,
/// read-only, no permission) is no error: [`Store::status`] is degraded, [`Opened::heads`] is `None`, and the store
/// opens when it can. A full disk serves reads meanwhile.
///
/// # Errors
/// See [`OpenError`]; nothing is left running.
pub fn open(kind: Kind, now_ms: u64) -> Result<Opened, OpenError> {
    open_kind(kind, None, now_ms)
}

/// Like [`open`], with the retention of each room.
///
/// # Errors
/// As [`open`].
pub fn open_with(kind: Kind, retention: Arc<dyn Retention>, now_ms: u64) -> Result<Opened, OpenError> {
    open_kind(kind, Some(retention), now_ms)
}

fn open_kind(kind: Kind, rooms: Option<Arc<dyn Retention>>, now_ms: u64) -> Result<Opened, OpenError> {
    let tick = supervisor::TICK;
    match kind {
        Kind::Sled(config) => {
            let dir = config.dir.clone();
            crate::fsutil::create_private_dir(&dir)
                .map_err(|source| OpenError::Directory { dir: dir.clone(), source })?;
            let budget = Budget::new(config.retention, config.max_bytes);
            let settings = Settings { budget, commit_interval: config.commit_interval, tick };
            open_at(Box::new(Directory::new(config)), dir, settings, rooms, now_ms)
        }
        Kind::Memory { retention, max_bytes } => {
            let budget = Budget::new(retention, max_bytes);
            let settings = Settings { budget, commit_interval: Duration::from_millis(1), tick };
            open_at(Box::new(Memory::default()), PathBuf::new(), settings, rooms, now_ms)
        }
    }
}

/// Opens the store at `location`. `dir` is used only in error messages.
pub(crate) fn open_at(
    location: Box<dyn Location>,
    dir: PathBuf,
    settings: Settings,
    retention: Option<Arc<dyn Retention>>,
    now_ms: u64,
) -> Result<Opened, OpenError> {
    let (start, clock, progress) = (clock::now(), WallClock::starting_at(now_ms), Arc::default());
    let mut opener = Opener::new(location, settings.budget, Arc::clone(&progress));
    let (disk, found) = match opener.open(now_ms) {
        Ok((disk, found)) => (Ok(disk), Some(found)),
        Err(Fault::Busy) => return Err(OpenError::Locked { dir }),
        Err(Fault::Schema { found, supported }) => return Err(OpenError::Schema { dir, found, supported }),
        Err(fault) => (Err(fault), None),
    };
    let generation = opener.generation(now_ms);
    let loss = opener.take_loss();
    let (was_rebuilt, current) = (matches!(loss, Some(Loss::Rebuilt)), CurrentSession::default());
    let quarantined = if let Some(Loss::Quarantined(path)) = loss { Some(path) } else { None };
    let (has_disk, found) = (found.is_some(), found.unwrap_or_default());

    let (queue, (done, stopped)) = (Arc::<Queue>::default(), mpsc::sync_channel(1));
    queue.set_retention(retention);
    queue.counters.quarantines.store(u64::from(quarantined.is_some()), Relaxed);
    queue.counters.errors.store(u64::from(was_rebuilt), Relaxed);
    queue.counters.open_took(clock::now().saturating_duration_since(start));
    let (inventory, stopped) = (found.inventory, Mutex::new(stopped));
    let store = Store(Arc::new(Handle {
        queue: Arc::clone(&queue),
        inventory,
        was_rebuilt,
        current: current.clone(),
        progress,
        stopped,
    }));
    Supervisor::new(queue, current, opener, clock, settings)
        .and_then(|supervisor| supervisor.spawn(disk, done))
        .map_err(OpenError::Thread)?;
    let heads = has_disk.then_some(found.heads);
    Ok(Opened { store, generation, clean: found.clean, heads, meta: found.meta, quarantined })
}

/// A cheap handle; clones share one store. When the last one is dropped without [`Store::close`], what was accepted is
/// still written, but the stop does not count as clean.
#[derive(Clone)]
pub struct Store(Arc<Handle>);

struct Handle {
    queue: Arc<Queue>,
    inventory: BTreeMap<u16, SlotInventory>,
    was_rebuilt: bool,
    current: CurrentSession,
    /// A counter that increases whenever the disk completes an operation.
    progress: Arc<AtomicU64>,
    stopped: Mutex<Receiver<Result<(), CloseError>>>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.queue.stop(Stop::Drop);
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("status", &self.status()).finish_non_exhaustive()
    }
}

impl Store {
    /// Accepts all of `records` or none. They are visible to reads at once and durable within the commit interval, as
    /// long as [`Store::status`] stays `Ok`; while it does not, they wait in the queue and are written later.
    ///
    /// The queue has no limit: the caller applies backpressure from [`Store::queued_bytes`]. A record that is larger
    /// than the whole store is evicted at once, with the earlier records of its room.
    ///
    /// # Errors
    /// [`AppendError::Closed`], or a record has an invalid room key or a body over 1 GiB.
    pub fn append(&self, records: Vec<Record>) -> Result<(), AppendError> {
        records.iter().try_for_each(|record| check_room(&record.room).and(check_len(&record.body, BODY_BYTES_MAX)))?;
        self.0.queue.push(records.into_iter().map(Write::Record).collect())
    }

    /// Requests records of a room. `reply` runs on a thread of the store and must not block. It is called exactly once
    /// if this returned `Ok`, and never otherwise.
    ///
    /// # Errors
    /// [`ReadError::QueueFull`] and [`ReadError::Closed`] at once; [`ReadError::Failed`] only through the reply, also for
    /// a read that waited two seconds in a congested queue.
    pub fn read(
        &self,
        query: Query,
        reply: impl FnOnce(Result<Page, ReadError>) + Send + 'static,
    ) -> Result<(), ReadError> {
        self.0.queue.push_request(Request::Read(query, clock::now(), Box::new(reply)))
    }

    /// Requests about `max_bytes` of the live records of the slots that `wanted` selects, by slot and then by `n`, from
    /// `after` on. `reply` as in [`Store::read`]; a scan counts as a read.
    ///
    /// # Errors
    /// As [`Store::read`].
    pub fn scan(
        &self,
        wanted: impl Fn(u16) -> bool + Send + 'static,
        after: Cursor,
        max_bytes: usize,
        reply: impl FnOnce(Result<ScanPage, ReadError>) + Send + 'static,
    ) -> Result<(), ReadError> {
        self.0.queue.push_request(Request::Scan(Box::new(wanted), after, max_bytes, Box::new(reply)))
    }

    /// Requests about `max_bytes` of the live records of one slot whose `n` is above `after`, in ascending `n`.
    /// [`ScanPage::next`] is the last `n` of the page if more follow, and a page never ends between two records with
    /// the same `n`. The cost is proportional to what is returned.
    ///
    /// # Errors
    /// As [`Store::read`].
    pub fn scan_slot(
        &self,
        slot: u16,
        after: Cursor,
        max_bytes: usize,
        reply: impl FnOnce(Result<ScanPage, ReadError>) + Send + 'static,
    ) -> Result<(), ReadError> {
        self.0.queue.push_request(Request::ScanSlot(slot, after, max_bytes, Box::new(reply)))
    }

    /// Deletes all records of a room that were accepted so far. No later read returns them, and the next sweep
    /// overwrites their bodies. Sweeps are at most ten seconds apart.
    ///
    /// # Errors
    /// See [`AppendError`].
    pub fn forget(&self, slot: u16, room: Bytes) -> Result<(), AppendError> {
        check_room(&room)?;
        self.0.queue.push(vec![Write::Forget(slot, room)])
    }

    /// Like [`Store::forget`], but removes only the room's records at `offsets`.
    ///
    /// # Errors
    /// [`AppendError::Closed`], or the room key is invalid.
    pub fn forget_range(
        &self,
        slot: u16,
        room: &[u8],
        offsets: &std::ops::RangeInclusive<u64>,
    ) -> Result<(), AppendError> {
        check_room(room)?;
        self.0.queue.push(vec![Write::Forget(slot, crate::range_key::encode(room, offsets))])
    }

    /// Has the next sweep overwrite the bodies of the slot's records that later ones at the same offset have replaced.
    ///
    /// # Errors
    /// [`AppendError::Closed`].
    pub fn erase_replaced(&self, slot: u16) -> Result<(), AppendError> {
        // Every forget erases all dead records of its slot. This one names no room, because room keys are text.
        self.forget_range(slot, b"\xff", &(0..=0))
    }

    /// Like [`Store::forget`], but removes the records of all rooms of a slot, and the slot's marker.
    ///
    /// # Errors
    /// [`AppendError::Closed`].
    pub fn forget_slot(&self, slot: u16) -> Result<(), AppendError> {
        self.0.queue.push(vec![Write::Forget(slot, Bytes::new())])
    }

    /// Stores `value` for `slot`, replacing the previous value, until the next [`open`] returns it in [`Opened::meta`].
    /// A full store evicts its oldest records to make room for it.
    ///
    /// # Errors
    /// [`AppendError::Closed`], or [`AppendError::TooLarge`] for more than 1 GiB.
    pub fn put_meta(&self, slot: u16, value: Bytes) -> Result<(), AppendError> {
        check_len(&value, BODY_BYTES_MAX)?;
        self.0.queue.push(vec![Write::meta(slot, value)])
    }

    /// Sets the marker of a slot, a small value for the caller's use. It survives restarts and crashes until it is
    /// replaced or [`Store::forget_slot`] removes it. If it survives a crash, so do all earlier writes.
    ///
    /// # Errors
    /// [`AppendError::Closed`], or [`AppendError::TooLarge`] for more than [`MARKER_BYTES_MAX`] bytes.
    pub fn put_marker(&self, slot: u16, value: Bytes) -> Result<(), AppendError> {
        check_len(&value, MARKER_BYTES_MAX)?;
        self.0.queue.push(vec![Write::Marker(slot, value)])
    }

    /// Calls `reply` exactly once: with `true` when everything accepted before is durable, or with `false` if the store
    /// is closed or degraded, or becomes so. The commit starts without waiting for its interval.
    ///
    /// `reply` must not block. It runs on a thread of the store, or inside this call if the answer is already known.
    pub fn confirm(&self, reply: impl FnOnce(bool) + Send + 'static) {
        self.0.queue.confirm(Box::new(reply));
    }

    /// Like [`Store::confirm`], but replies once the kernel has the writes. They then survive a kill of the process, but
    /// not yet a power cut.
    pub fn confirm_written(&self, reply: impl FnOnce(bool) + Send + 'static) {
        self.0.queue.confirm_written(Box::new(reply));
    }

    /// Replaces the retention of rooms.
    pub fn set_retention(&self, retention: Arc<dyn Retention>) {
        self.0.queue.set_retention(Some(retention));
    }

    /// Keeps a store in memory, or one whose files lie in memory, within `max_bytes`, or within the size with which it
    /// was opened if that is smaller. The limit lasts until the next call, or until the store is reopened after an
    /// error.
    pub fn limit_to(&self, max_bytes: u64) {
        if let Some(session) = self.0.current.get() {
            session.disk().limit_to(max_bytes);
            if self.held_bytes() > max_bytes {
                self.0.queue.signals.reclaimer.notify();
            }
        }
    }

    /// The size of all records and their index, including removed records whose space has not been reclaimed yet.
    pub fn held_bytes(&self) -> u64 {
        self.inspect(|index| index.segments().totals().bytes + index.memory_bytes())
    }

    /// An estimate of the memory of the index, which even a store on disk keeps for each record and room.
    pub fn index_bytes(&self) -> u64 {
        self.inspect(Index::memory_bytes)
    }

    /// Makes each periodic sweep remove the unreadable records of the rooms that [`Retention::is_swept`] selects. This
    /// lasts until the store is reopened after an error.
    pub fn sweep_rooms(&self) {
        if let Some(session) = self.0.current.get() {
            session.disk().sweep_rooms();
        }
    }

    /// Whether the index has a live record of a room. Queued appends do not count.
    pub fn indexes(&self, slot: u16, room: &[u8]) -> bool {
        self.inspect(|index| index.slot(slot).is_some_and(|slot| slot.rooms().number(room).is_some()))
    }

    /// The size of the records that the store has removed for lack of space since it was last opened.
    pub fn evicted_bytes(&self) -> u64 {
        self.0.current.get().map_or(0, |session| session.disk().evicted_bytes())
    }

    /// The slots that had live records or a marker when [`open`] returned. It is empty if the disk could not be used
    /// then.
    pub fn inventory(&self) -> BTreeMap<u16, SlotInventory> {
        self.0.inventory.clone()
    }

    /// The number of times that the running store lost durable data other than by retention or deletion: it was
    /// quarantined or rebuilt, or its files were deleted. A damaged body is not counted here, but listed by
    /// [`Store::damaged`]. Costs one atomic load.
    pub fn losses(&self) -> u64 {
        self.0.queue.counters.losses.load(Relaxed)
    }

    /// Whether [`open`] had to rebuild the store from its segments. It then has no markers, and may lack records.
    pub fn was_rebuilt(&self) -> bool {
        self.0.was_rebuilt
    }

    /// The number of records that are known to be damaged, by slot. Takes time in proportion to that number.
    pub fn damaged_slots(&self) -> BTreeMap<u16, usize> {
        self.inspect(|index| {
            let mut slots = BTreeMap::new();
            index.segments().damaged().values().for_each(|(slot, _)| *slots.entry(*slot).or_default() += 1);
            slots
        })
    }

    /// The records of a slot that are known to be damaged, by room and offset. Reads skip them until they are repaired.
    pub fn damaged(&self, slot: u16) -> Vec<Damage> {
        self.inspect(|index| repair::list(index, slot))
    }

    /// Replaces each damaged record for which `copies` has one with the same slot, room, offset, time and length. Other
    /// copies are ignored, and so are all while the store is degraded. `reply`, as in [`Store::read`], receives the
    /// number of repaired records.
    ///
    /// # Errors
    /// As [`Store::read`].
    pub fn repair(
        &self,
        copies: Vec<Record>,
        reply: impl FnOnce(Result<usize, ReadError>) + Send + 'static,
    ) -> Result<(), ReadError> {
        self.0.queue.push_request(Request::Repair(copies, Box::new(reply)))
    }

    /// Reads the index; returns the default while the store has none.
    fn inspect<T: Default>(&self, read: impl FnOnce(&Index) -> T) -> T {
        self.0.current.get().and_then(|session| Some(read(&*session.disk().index().ok()?))).unwrap_or_default()
    }

    /// How often a call into the file system blocked for more than three seconds.
    pub fn stalls(&self) -> u64 {
        self.0.queue.counters.stalls.load(Relaxed)
    }

    /// Whether the thread that restarts the store's other threads has panicked. The store then stays degraded.
    pub fn has_crashed(&self) -> bool {
        self.0.queue.counters.crashed.load(Relaxed)
    }

    /// The store's health, for the readiness check and the publish path. Costs one atomic load while the store is
    /// healthy.
    pub fn status(&self) -> Status {
        self.0.queue.status()
    }

    /// Bytes accepted and not yet durable, with bookkeeping; costs one atomic load.
    pub fn queued_bytes(&self) -> usize {
        self.0.queue.counters.queue_bytes.load(Relaxed)
    }

    /// A snapshot of the store's counters.
    pub fn stats(&self) -> Stats {
        self.0.queue.counters.snapshot()
    }

    /// Writes everything accepted, marks the stop as clean, and ends the threads. It blocks for as long as the disk
    /// makes progress, and gives up after ten seconds without any. Later appends and reads are refused as closed.
    ///
    /// # Errors
    /// See [`CloseError`]; the store is closed in every case.
    pub fn close(&self) -> Result<(), CloseError> {
        if !self.0.queue.stop(Stop::Close) {
            return Err(CloseError::AlreadyClosed);
        }
        let (stopped, mut idle_seconds) = (lock(&self.0.stopped), 0);
        while idle_seconds < CLOSE_TIMEOUT_SECONDS {
            let before = self.0.progress.load(Relaxed);
            match stopped.recv_timeout(Duration::from_secs(1)) {
                Ok(outcome) => return outcome,
                Err(RecvTimeoutError::Timeout) if self.0.progress.load(Relaxed) != before => idle_seconds = 0,
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => idle_seconds += 1,
            }
        }
        Err(CloseError::TimedOut)
    }
}

/// Validates a room key. The empty key is reserved: it stands for a whole slot.
fn check_room(room: &[u8]) -> Result<(), AppendError> {
    if room.is_empty() { Err(AppendError::Unnamed) } else { check_len(room, ROOM_BYTES_MAX) }
}

fn check_len(bytes: &[u8], max: usize) -> Result<(), AppendError> {
    if bytes.len() > max { Err(AppendError::TooLarge) } else { Ok(()) }
}

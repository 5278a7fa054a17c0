//! A session: the use of one open disk, from its open until it fails, stalls for too long or is closed.
//!
//! Invariant: the first fault of any thread ends the session. The supervisor does not wait for its threads, because one
//! of them may be blocked for ever; each ends at its next use of the disk or the queue.

use std::{
    sync::{Arc, Mutex, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use crate::{
    budget::Demand,
    checkpoint::Run,
    clock::{self, WallClock},
    disk::Disk,
    error::Fault,
    queue::{Degradation, Queue},
    signal::lock,
    volume::WRITE_FREE_BYTES,
};

/// How long a thread sleeps when nothing wakes it.
pub(crate) const IDLE: Duration = Duration::from_secs(10);

/// The session that serves reads, if there is one. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct CurrentSession(Arc<Mutex<Weak<Session>>>);

impl CurrentSession {
    pub(crate) fn get(&self) -> Option<Arc<Session>> {
        lock(&self.0).upgrade()
    }

    pub(crate) fn set(&self, session: Weak<Session>) {
        *lock(&self.0) = session;
    }
}

/// The state shared by the threads of one session.
pub(crate) struct Session {
    id: u64,
    generation: u64,
    disk: Disk,
    queue: Arc<Queue>,
    clock: WallClock,
    /// The size of the batch for which the writer is waiting for space.
    demand: Mutex<Demand>,
    /// How the session ended. `Ok` means that the store was stopped and saved its final checkpoint.
    outcome: Mutex<Option<Result<(), Fault>>>,
}

impl Session {
    pub(crate) fn begin(disk: Disk, queue: Arc<Queue>, generation: u64, clock: WallClock) -> Result<Session, Fault> {
        let frame = disk.index()?.next_frame();
        let id = queue.begin_session(frame);
        Ok(Session { id, generation, ..Session::read_only(disk, queue, clock) })
    }

    /// A session that only serves reads. It has no threads, and the queue gives it no writes.
    pub(crate) fn read_only(disk: Disk, queue: Arc<Queue>, clock: WallClock) -> Session {
        Session { id: u64::MAX, generation: 0, disk, queue, clock, demand: Mutex::default(), outcome: Mutex::default() }
    }

    /// Logs and counts damaged records that were found other than by a read.
    pub(crate) fn report_damage(&self, records: usize) {
        if records > 0 {
            tracing::error!(records, "history on disk is damaged");
            self.queue.counters.damaged.fetch_add(records as u64, Relaxed);
        }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.disk
    }

    pub(crate) fn queue(&self) -> &Queue {
        &self.queue
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    pub(crate) fn demand(&self) -> Demand {
        *lock(&self.demand)
    }

    pub(crate) fn set_demand(&self, demand: Demand) {
        *lock(&self.demand) = demand;
    }

    /// Reports how the session ends. Only the first report counts.
    pub(crate) fn end(&self, outcome: Result<(), Fault>) {
        if !matches!(outcome, Err(Fault::Abandoned)) {
            lock(&self.outcome).get_or_insert(outcome);
            self.queue.signals.supervisor.notify();
        }
    }

    pub(crate) fn take_outcome(&self) -> Option<Result<(), Fault>> {
        lock(&self.outcome).take()
    }

    /// Runs one group commit: syncs the written data, removes it from the queue and completes its confirmations.
    pub(crate) fn commit(&self) -> Result<(), Fault> {
        let start = clock::now();
        let (written, frame) = self.disk.sync(|| self.queue.written_unsynced())?;
        if written.is_some() {
            self.queue.counters.commit_took(clock::now().saturating_duration_since(start));
        }
        self.queue.mark_durable(self.id, written.unwrap_or(0), frame)
    }

    /// Saves a checkpoint and deletes the segments without live records.
    pub(crate) fn checkpoint(&self, clean: bool) -> Result<(), Fault> {
        let deleted = self.disk.checkpoint(Run { generation: self.generation, clean }, || self.commit())?;
        self.queue.counters.dropped_buckets.fetch_add(deleted as u64, Relaxed);
        self.queue.signals.writer.notify();
        self.update_gauges()
    }

    /// Returns the free bytes of the file system, and degrades the store while they are too few for writing.
    pub(crate) fn check_free_space(&self) -> Result<u64, Fault> {
        let (free, counters) = (self.disk.free_bytes()?, &self.queue.counters);
        counters.free_bytes.store(if self.disk.file_bytes()?.is_some() { free } else { 0 }, Relaxed);
        if free >= WRITE_FREE_BYTES {
            if self.queue.set_degraded(Degradation::Full, None) {
                tracing::info!("the disk has free space again");
            }
        } else if self.queue.set_degraded(Degradation::Full, Some(&Fault::Full)) {
            tracing::error!(pending = self.queue.pending_messages(), "{}: nothing becomes durable", Fault::Full);
            counters.errors.fetch_add(1, Relaxed);
        }
        Ok(free)
    }

    /// The free bytes of the file system. Like `check_free_space`, but reuses the last result if that was enough for
    /// writing.
    pub(crate) fn last_free_space(&self) -> Result<u64, Fault> {
        let last = self.queue.counters.free_bytes.load(Relaxed);
        if last >= WRITE_FREE_BYTES { Ok(last) } else { self.check_free_space() }
    }

    pub(crate) fn update_gauges(&self) -> Result<(), Fault> {
        let counters = &self.queue.counters;
        counters.disk_bytes.store(self.disk.file_bytes()?.unwrap_or(0), Relaxed);
        let index = self.disk.index()?;
        counters.live_bytes.store(index.segments().totals().live_bytes, Relaxed);
        Ok(())
    }
}

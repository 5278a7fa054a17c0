//! The two threads that make accepted writes durable: the writer appends them to the files, and the syncer syncs the
//! files.
//!
//! Invariants:
//! - The writer never waits for a sync unless the store is completely full. What it has passed to the kernel survives a
//!   killed process, so a kill loses one commit interval however slow the syncs are.
//! - A write that a caller awaits is passed to the kernel at once, but synced only at the end of the commit interval.
//! - A batch is written only when it fits into `max_bytes`. Until then the writer waits for the reclaimer.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use crate::{
    budget::{Demand, Trigger},
    clock,
    error::Fault,
    queue::{BATCH_BYTES, Work},
    session::{IDLE, Session},
    volume::WRITE_FREE_BYTES,
    write::Write,
};

/// How often the writer checks a full file system.
const RETRY: Duration = Duration::from_millis(250);

/// Writes batches until the session ends.
pub(crate) fn write(session: &Session, commit_interval: Duration) -> Result<(), Fault> {
    let (queue, disk) = (session.queue(), session.disk());
    let mut last_due = clock::now();
    loop {
        let (seen, now) = (queue.signals.writer.count(), clock::now());
        let remaining = commit_interval.saturating_sub(now.saturating_duration_since(last_due));
        let bytes = disk.budget().segment_bytes(disk.index()?.segments().totals().bytes).min(BATCH_BYTES as u64);
        let pause = match queue.next_work(session.id(), remaining.is_zero(), bytes)? {
            Work::Write(batch) => write_batch(session, batch, Session::check_free_space).map(|()| None)?,
            // Reuse the last check of free disk space to save a system call. The next commit interval checks it again.
            Work::Awaited(batch) => write_batch(session, batch, Session::last_free_space).map(|()| None)?,
            Work::Later => Some(remaining.min(IDLE)),
            Work::Idle => Some(IDLE),
        };
        if queue.take_sync_request(session.id())? {
            queue.signals.syncer.notify();
            if remaining.is_zero() {
                last_due = now;
            }
        }
        if let Some(pause) = pause {
            queue.signals.writer.wait(seen, pause);
        }
    }
}

/// Syncs what the writer has written, until the session ends. All batches that arrive during one sync share the next.
pub(crate) fn sync(session: &Session) -> Result<(), Fault> {
    let signal = &session.queue().signals.syncer;
    loop {
        let seen = signal.count();
        session.commit()?;
        signal.wait(seen, IDLE);
    }
}

/// A function that returns the free bytes of the file system.
type FreeSpace = fn(&Session) -> Result<u64, Fault>;

fn write_batch(session: &Session, mut batch: Vec<Write>, free_space: FreeSpace) -> Result<(), Fault> {
    let (queue, disk, count) = (session.queue(), session.disk(), batch.len());
    // A record that is larger than the batch size is always the only write in its batch.
    if let [write] = &batch[..]
        && let Some(record) = write.message()
        && write.item().size() > disk.space()?.capacity()
    {
        tracing::warn!(
            bytes = record.body.len(),
            "a message exceeds store.max_bytes: it and its room's history are evicted"
        );
        batch = vec![Write::Forget(record.slot, record.room.clone()), Write::Trimmed(record.slot, record.n)];
    }
    wait_for_space(session, &batch, free_space)?;
    disk.append(&batch, session.now_ms(), |index| {
        queue.counters.live_bytes.store(index.segments().totals().live_bytes, Relaxed);
        queue.mark_written(session.id(), count);
    })?;
    queue.complete_written();
    if disk.space()?.shortfall(Demand::default()) > 0 || disk.is_checkpoint_due() {
        queue.signals.reclaimer.notify();
    }
    Ok(())
}

fn wait_for_space(session: &Session, batch: &[Write], free_space: FreeSpace) -> Result<(), Fault> {
    let (signals, disk) = (&session.queue().signals, session.disk());
    let size = |write: &Write| write.item().size();
    let meta_bytes = batch.iter().filter(|write| write.is_meta()).map(size).sum();
    let demand = Demand { bytes: batch.iter().map(size).sum(), meta_bytes };
    loop {
        let seen = signals.writer.count();
        if free_space(session)? >= WRITE_FREE_BYTES {
            if batch.iter().all(Write::is_forget) || disk.space()?.fits(demand) || is_exhausted(session)? {
                session.set_demand(Demand::default());
                return Ok(());
            }
            session.set_demand(demand);
            signals.reclaimer.notify();
        }
        signals.writer.wait(seen, RETRY);
    }
}

/// Whether there is nothing left to reclaim, so that waiting would never end.
fn is_exhausted(session: &Session) -> Result<bool, Fault> {
    let (disk, index) = (session.disk(), session.disk().index()?);
    Ok(index.segments().totals().live_bytes == 0
        && !disk.has_quarantine()
        && disk.budget().victims(index.segments(), Trigger::Pressure, u64::MAX).is_empty())
}

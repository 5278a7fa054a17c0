//! The state shared by a store's handles and threads: accepted writes, pending reads and confirmations, and the status.
//!
//! Invariants:
//! - Writes are numbered in the order of acceptance. A write stays queued until it is durable, so that it can be
//!   written again after a failure.
//! - Only the current session advances the written and durable positions. A thread of an abandoned session gets
//!   [`Fault::Abandoned`].
//! - A forget (a deletion) is not written until all reads accepted before it have completed.
//! - The lock is never held during I/O or a callback. It may be taken while the index is locked, but not the other way
//!   round.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use crate::{
    AppendError, Cursor, Page, Query, ReadError, Record, Retention, ScanPage,
    codec::to_usize,
    error::Fault,
    signal::{Signals, lock},
    stats::Counters,
    write::Write,
};

/// The maximum number of queued reads. Further reads fail with [`ReadError::QueueFull`].
pub const QUEUED_READS_MAX: usize = 1024;

/// Scans have this many places of their own, so that the reads of clients cannot stop a backfill.
const SCAN_RESERVE: usize = 256;

/// A read fails unexecuted if it has waited this long and [`CONGESTED`] requests wait behind it. Otherwise a full queue
/// would execute only reads whose callers have given up and retried, and would never recover.
pub(crate) const READ_WAIT_MAX: Duration = Duration::from_secs(2);
pub(crate) const CONGESTED: usize = 32;

/// When this many bytes are queued, they are written without waiting for the commit interval.
pub(crate) const BATCH_BYTES: usize = 1024 * 1024;

/// A batch that a caller waits for skips the check of free disk space ([`Work::Awaited`]) if it has at most this many
/// bytes.
const AWAITED_BYTES: u64 = 16 * 1024;

/// The health of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// Appends are accepted and become durable.
    Ok,
    /// The disk is unusable or the store is closed, with a human-readable reason. Accepted writes wait in the queue.
    Degraded(Arc<str>),
}

/// The independent causes of [`Status::Degraded`]. The first one that applies is reported.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Degradation {
    Closed,
    /// Set from a disk failure until the writes that were queued at the reopen are durable.
    Failed,
    Stalled,
    Full,
}

/// How the store was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    Close,
    /// The last handle was dropped.
    Drop,
}

pub(crate) type Reply<T> = Box<dyn FnOnce(Result<T, ReadError>) + Send>;
type Confirmation = Box<dyn FnOnce(bool) + Send>;

/// Work for the reader. A read carries the time of its request. Scans carry their cursor and their limit in bytes.
pub(crate) enum Request {
    Read(Query, Instant, Reply<Page>),
    Repair(Vec<Record>, Reply<usize>),
    ScanSlot(u16, Cursor, usize, Reply<ScanPage>),
    Scan(Box<dyn Fn(u16) -> bool + Send>, Cursor, usize, Reply<ScanPage>),
}

/// The writer thread's next action.
pub(crate) enum Work {
    Write(Vec<Write>),
    /// A few small writes to perform before the commit interval ends, because a caller is waiting for them.
    Awaited(Vec<Write>),
    /// Writes, or their sync, are waiting for the commit interval.
    Later,
    Idle,
}

#[derive(Default)]
struct State {
    /// The writes from number `durable` on, each with its cost.
    writes: VecDeque<(Write, usize)>,
    durable: u64,
    /// The frame after the last durable one.
    durable_frame: u64,
    written: u64,
    unwritten_bytes: usize,
    /// Writes below this number do not wait for the commit interval.
    urgent: u64,
    /// The thread that syncs the files has already been woken for the writes with sequence numbers below this one.
    sync_requested: u64,
    /// [`Degradation::Failed`] ends when the writes below this number are durable.
    recovered_at: Option<u64>,
    session: u64,
    /// Pending confirmations, each with the number of writes that were accepted before it.
    confirmations: VecDeque<(u64, Confirmation)>,
    /// Pending confirmations that wait only until the kernel has the earlier writes, each with the number of those
    /// writes. They trigger no early sync.
    write_confirmations: VecDeque<(u64, Confirmation)>,
    requests: VecDeque<(u64, Request)>,
    /// For the request being served, the number of writes that were accepted before it.
    reading: Option<u64>,
    writer_waits_for_read: bool,
    degradations: [Option<Arc<str>>; 4],
    stop: Option<Stop>,
}

impl State {
    fn accepted(&self) -> u64 {
        self.durable + self.writes.len() as u64
    }

    fn reason(&self) -> Option<&Arc<str>> {
        self.degradations.iter().flatten().next()
    }

    fn unwritten(&self) -> impl Iterator<Item = (u64, &Write)> {
        (self.written..).zip(self.writes.range(to_usize(self.written - self.durable)..).map(|(write, _)| write))
    }
}

/// The shared state of one store.
#[derive(Default)]
pub(crate) struct Queue {
    state: Mutex<State>,
    degraded: AtomicBool,
    retention: Mutex<Option<Arc<dyn Retention>>>,
    pub(crate) counters: Counters,
    pub(crate) signals: Signals,
}

impl Queue {
    /// Adds `writes` to the queue: either all of them, or none.
    pub(crate) fn push(&self, writes: Vec<Write>) -> Result<(), AppendError> {
        let cost: usize = writes.iter().map(Write::cost).sum();
        let has_forget = writes.iter().any(Write::is_forget);
        let mut state = lock(&self.state);
        if state.stop.is_some() {
            return Err(AppendError::Closed);
        }
        self.counters.queue_bytes.fetch_add(cost, Ordering::Relaxed);
        state.writes.extend(writes.into_iter().map(|write| (write.cost(), write)).map(|(cost, write)| (write, cost)));
        if has_forget {
            state.urgent = state.accepted();
        }
        let before = state.unwritten_bytes;
        state.unwritten_bytes += cost;
        drop(state);
        // Waking the writer for every write would cost each turn of a shard two context switches.
        if has_forget || before == 0 || before < BATCH_BYTES && before + cost >= BATCH_BYTES {
            self.signals.writer.notify();
        }
        Ok(())
    }

    pub(crate) fn confirm(&self, reply: Confirmation) {
        let mut state = lock(&self.state);
        let is_usable = state.stop.is_none() && state.reason().is_none();
        if !is_usable || state.writes.is_empty() {
            drop(state);
            return reply(is_usable);
        }
        let accepted = state.accepted();
        state.urgent = accepted;
        state.confirmations.push_back((accepted, reply));
        drop(state);
        self.signals.writer.notify();
    }

    pub(crate) fn confirm_written(&self, reply: Confirmation) {
        let mut state = lock(&self.state);
        let (is_usable, accepted) = (state.stop.is_none() && state.reason().is_none(), state.accepted());
        if !is_usable || state.written == accepted {
            drop(state);
            return reply(is_usable);
        }
        state.write_confirmations.push_back((accepted, reply));
        drop(state);
        self.signals.writer.notify();
    }

    pub(crate) fn push_request(&self, request: Request) -> Result<(), ReadError> {
        let mut state = lock(&self.state);
        if state.stop.is_some() {
            return Err(ReadError::Closed);
        }
        let reserve = if matches!(request, Request::Read(..)) { 0 } else { SCAN_RESERVE };
        if state.requests.len() >= QUEUED_READS_MAX + reserve {
            return Err(ReadError::QueueFull);
        }
        let accepted = state.accepted();
        state.requests.push_back((accepted, request));
        drop(state);
        self.signals.reader.notify();
        Ok(())
    }

    /// The next request, with the number of writes that were accepted before it. [`Queue::end_request`] must follow.
    pub(crate) fn begin_request(&self) -> Option<(u64, Request)> {
        let mut state = lock(&self.state);
        let (accepted, request) = state.requests.pop_front()?;
        state.reading = Some(accepted);
        Some((accepted, request))
    }

    /// Whether a read that has `waited` must make way for later requests.
    pub(crate) fn is_overdue(&self, waited: Duration) -> bool {
        waited >= READ_WAIT_MAX && lock(&self.state).requests.len() >= CONGESTED
    }

    pub(crate) fn end_request(&self) {
        let mut state = lock(&self.state);
        state.reading = None;
        if std::mem::take(&mut state.writer_waits_for_read) {
            self.signals.writer.notify();
        }
    }

    /// The writes below number `before` that are not in the index and pass `filter`.
    pub(crate) fn unwritten(&self, before: u64, filter: &dyn Fn(&Write) -> bool) -> Vec<Write> {
        let state = lock(&self.state);
        let earlier = state.unwritten().take_while(|(number, _)| *number < before);
        earlier.map(|(_, write)| write).filter(|write| filter(write)).cloned().collect()
    }

    /// The next writes for one frame, of about `bytes`. `is_due` means that the commit interval has passed.
    ///
    /// Forgets get frames of their own, so that their space is free before the store makes room for what follows.
    pub(crate) fn next_work(&self, session: u64, is_due: bool, bytes: u64) -> Result<Work, Fault> {
        let mut state = self.lock_for(session)?;
        if is_due || state.unwritten_bytes >= BATCH_BYTES || state.stop.is_some() {
            state.urgent = state.accepted();
        }
        if state.written >= state.urgent && state.write_confirmations.is_empty() {
            return Ok(if state.urgent < state.accepted() { Work::Later } else { Work::Idle });
        }
        let oldest_read = state.reading.or(state.requests.front().map(|(accepted, _)| *accepted));
        let (mut batch, mut sum): (Vec<Write>, u64) = (Vec::new(), 0);
        for (number, write) in state.unwritten() {
            sum += write.item().size();
            let ends_batch = batch.first().is_some_and(|first| sum > bytes || first.is_forget() != write.is_forget());
            if ends_batch || write.is_forget() && oldest_read.is_some_and(|read| read <= number) {
                break;
            }
            batch.push(write.clone());
        }
        state.writer_waits_for_read = batch.is_empty();
        Ok(if batch.is_empty() {
            Work::Idle
        } else if state.written >= state.urgent && sum <= AWAITED_BYTES {
            Work::Awaited(batch)
        } else {
            Work::Write(batch)
        })
    }

    /// Records that the next `count` writes are in the files and in the index.
    pub(crate) fn mark_written(&self, session: u64, count: usize) {
        let Ok(mut state) = self.lock_for(session) else { return };
        let first = to_usize(state.written - state.durable);
        state.unwritten_bytes -= state.writes.range(first..first + count).map(|(_, cost)| cost).sum::<usize>();
        state.written += count as u64;
    }

    /// Calls the callbacks of `confirm_written` whose writes have all been passed to the kernel.
    pub(crate) fn complete_written(&self) {
        let mut state = lock(&self.state);
        let count = state.write_confirmations.partition_point(|(accepted, _)| *accepted <= state.written);
        let confirmed: Vec<_> = state.write_confirmations.drain(..count).collect();
        drop(state);
        confirmed.into_iter().for_each(|(_, reply)| reply(true));
    }

    /// Whether the files have writes that must be synced now, and the sync thread has not been woken for them yet. If
    /// so, the caller must wake it.
    pub(crate) fn take_sync_request(&self, session: u64) -> Result<bool, Fault> {
        let mut state = self.lock_for(session)?;
        let is_due = state.sync_requested < state.urgent.min(state.written);
        if is_due {
            state.sync_requested = state.written;
        }
        Ok(is_due)
    }

    /// The number of writes written so far; `None` if all of them are durable.
    pub(crate) fn written_unsynced(&self) -> Option<u64> {
        let state = lock(&self.state);
        Some(state.written).filter(|written| *written > state.durable)
    }

    /// Records that the writes below number `durable` and the frames below `frame` are durable, and completes their
    /// confirmations.
    pub(crate) fn mark_durable(&self, session: u64, durable: u64, frame: u64) -> Result<(), Fault> {
        let mut state = self.lock_for(session)?;
        let count = to_usize(durable.saturating_sub(state.durable));
        let done: Vec<_> = state.writes.drain(..count).collect();
        (state.durable, state.durable_frame) = (state.durable.max(durable), state.durable_frame.max(frame));
        if state.writes.is_empty() {
            state.writes.shrink_to(4096);
        }
        let durable = state.durable;
        if state.recovered_at.take_if(|at| *at <= durable).is_some() {
            state.degradations[Degradation::Failed as usize] = None;
            self.degraded.store(state.reason().is_some(), Ordering::Release);
        }
        let confirmed = state.confirmations.partition_point(|(accepted, _)| *accepted <= durable);
        let confirmed: Vec<_> = state.confirmations.drain(..confirmed).collect();
        let messages = done.iter().filter_map(|(write, _)| write.message());
        let counters = &self.counters;
        counters.appended_records.fetch_add(messages.count() as u64, Ordering::Relaxed);
        counters.queue_bytes.fetch_sub(done.iter().map(|(_, cost)| cost).sum(), Ordering::Relaxed);
        drop(state);
        confirmed.into_iter().for_each(|(_, reply)| reply(true));
        Ok(())
    }

    /// Starts a session on a disk whose log ends before `frame`, and returns its number.
    pub(crate) fn begin_session(&self, frame: u64) -> u64 {
        let mut state = lock(&self.state);
        (state.durable_frame, state.urgent, state.recovered_at) = (frame, state.accepted(), Some(state.accepted()));
        state.session
    }

    /// Ends the session, so that all writes that are not durable will be written again. Returns the frame after the
    /// last durable one.
    pub(crate) fn end_session(&self) -> u64 {
        let mut state = lock(&self.state);
        state.session += 1;
        (state.written, state.sync_requested, state.recovered_at) = (state.durable, state.durable, None);
        state.unwritten_bytes = state.writes.iter().map(|(_, cost)| cost).sum();
        self.signals.notify_all();
        state.durable_frame
    }

    /// Turns the queued markers into no-ops after the store lost its content: a marker must not outlive the writes
    /// before it.
    pub(crate) fn void_markers(&self) {
        for (write, _) in &mut lock(&self.state).writes {
            if let Write::Marker(slot, _) = write {
                *write = Write::Trimmed(*slot, 0);
            }
        }
    }

    /// The number of messages that are not durable.
    pub(crate) fn pending_messages(&self) -> usize {
        lock(&self.state).writes.iter().filter_map(|(write, _)| write.message()).count()
    }

    /// Whether all writes are durable and all reads have completed.
    pub(crate) fn is_drained(&self) -> bool {
        let state = lock(&self.state);
        state.writes.is_empty() && state.requests.is_empty() && state.reading.is_none()
    }

    pub(crate) fn retention(&self) -> Option<Arc<dyn Retention>> {
        lock(&self.retention).clone()
    }

    pub(crate) fn set_retention(&self, retention: Option<Arc<dyn Retention>>) {
        *lock(&self.retention) = retention;
    }

    pub(crate) fn status(&self) -> Status {
        if !self.degraded.load(Ordering::Acquire) {
            return Status::Ok;
        }
        lock(&self.state).reason().cloned().map_or(Status::Ok, Status::Degraded)
    }

    /// Sets or clears one cause of degradation, and returns whether that is a change. Setting one fails all pending
    /// confirmations.
    pub(crate) fn set_degraded(&self, cause: Degradation, reason: Option<&dyn std::fmt::Display>) -> bool {
        let mut state = lock(&self.state);
        let before = std::mem::replace(&mut state.degradations[cause as usize], reason.map(|it| it.to_string().into()));
        self.degraded.store(state.reason().is_some(), Ordering::Release);
        let mut failed = VecDeque::new();
        if reason.is_some() {
            failed.append(&mut state.confirmations);
            failed.append(&mut state.write_confirmations);
        }
        drop(state);
        failed.into_iter().for_each(|(_, reply)| reply(false));
        before.is_some() != reason.is_some()
    }

    /// Refuses all later writes and reads. Returns false if the store was stopped before.
    pub(crate) fn stop(&self, how: Stop) -> bool {
        let mut state = lock(&self.state);
        let is_first = state.stop.is_none();
        state.stop.get_or_insert(how);
        self.signals.notify_all();
        is_first
    }

    pub(crate) fn stopping(&self) -> Option<Stop> {
        lock(&self.state).stop
    }

    fn lock_for(&self, session: u64) -> Result<MutexGuard<'_, State>, Fault> {
        Some(lock(&self.state)).filter(|state| state.session == session).ok_or(Fault::Abandoned)
    }
}

//! The thread that watches the session of a store, detects stalls, and opens the disk again after a failure.
//!
//! Invariants:
//! - While a session runs, this thread does no I/O, so it notices a blocked call of any other thread.
//! - A call that has not returned after [`STALL_TICKS`] degrades the store until it returns. If it takes much longer,
//!   the session is abandoned and a new one writes everything that was not durable to new files.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Weak, atomic::Ordering::Relaxed, mpsc::SyncSender},
    thread,
    time::{Duration, Instant},
};

use crate::{
    CloseError,
    budget::Budget,
    clock::{self, WallClock},
    disk::Disk,
    error::Fault,
    opening::{Loss, Opener},
    queue::{Degradation, Queue},
    reader::Reader,
    reclaimer,
    session::{CurrentSession, Session},
    writer,
};

/// The interval of the watchdog.
pub(crate) const TICK: Duration = Duration::from_millis(500);
const STALL_TICKS: u32 = 7;
/// A stalled session is abandoned after this many ticks. The limit doubles each time, so that a very slow disk makes
/// progress.
const ABANDON_TICKS: u32 = 16;
const ABANDON_TICKS_MAX: u32 = 600;
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The settings of a store that do not depend on where it is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) budget: Budget,
    pub(crate) commit_interval: Duration,
    /// The interval of the watchdog.
    pub(crate) tick: Duration,
}

/// The state of the supervisor thread.
pub(crate) struct Supervisor {
    queue: Arc<Queue>,
    opener: Opener,
    reader: Arc<Reader>,
    current: CurrentSession,
    /// Serves reads until the first open succeeds, if the store started on a full disk.
    read_only: Option<Arc<Session>>,
    clock: WallClock,
    settings: Settings,
    abandon_ticks: u32,
    backoff: Duration,
}

impl Supervisor {
    pub(crate) fn new(
        queue: Arc<Queue>,
        current: CurrentSession,
        opener: Opener,
        clock: WallClock,
        settings: Settings,
    ) -> io::Result<Supervisor> {
        let reader = Reader::spawn(Arc::clone(&queue), current.clone())?;
        let (abandon_ticks, backoff) = (ABANDON_TICKS, BACKOFF_MIN);
        Ok(Supervisor { queue, opener, reader, current, read_only: None, clock, settings, abandon_ticks, backoff })
    }

    /// Starts a session on the disk of the first open, or goes on without one, and then starts the thread. `done`
    /// receives the result of the stop.
    pub(crate) fn spawn(
        mut self,
        disk: Result<Disk, Fault>,
        done: SyncSender<Result<(), CloseError>>,
    ) -> io::Result<()> {
        let session = disk.and_then(|disk| self.begin(disk)).inspect_err(|fault| self.report(fault));
        if session.as_ref().is_err_and(Fault::is_full) {
            self.begin_read_only();
        }
        let thread = thread::Builder::new().name("store".to_owned()).spawn(move || {
            let outcome = catch_unwind(AssertUnwindSafe(|| self.run(session))).unwrap_or_else(|_| {
                // No session may go on writing once the lock on the directory is released.
                self.queue.end_session();
                self.queue.counters.crashed.store(true, Relaxed);
                Err(Fault::Panicked("store"))
            });
            let queue = Arc::clone(&self.queue);
            // The lock on the directory is released before `close` returns.
            drop(self);
            queue.set_degraded(Degradation::Closed, Some(&"the store is closed"));
            let records = queue.pending_messages();
            drop(
                done.send(outcome.map_err(|fault| CloseError::Unwritten { records, reason: fault.to_string().into() })),
            );
        });
        thread.map(drop)
    }

    /// Runs sessions until the store is stopped. A stop gets one more attempt to open a disk that has failed.
    fn run(&mut self, mut session: Result<Arc<Session>, Fault>) -> Result<(), Fault> {
        let mut is_last_attempt = false;
        loop {
            let outcome = session.and_then(|session| {
                let outcome = self.watch(&session);
                self.end(&session, outcome.as_ref().err());
                outcome
            });
            if outcome.is_ok() || is_last_attempt {
                return outcome;
            }
            self.wait_for_stop(clock::now() + self.backoff);
            self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
            is_last_attempt = self.queue.stopping().is_some();
            session = self.reopen().inspect_err(|fault| self.report(fault));
        }
    }

    /// Returns when the session has ended or has stalled for too long.
    fn watch(&mut self, session: &Session) -> Result<(), Fault> {
        let (queue, mut next_tick) = (Arc::clone(&self.queue), clock::now() + self.settings.tick);
        loop {
            let seen = queue.signals.supervisor.count();
            if let Some(outcome) = session.take_outcome() {
                return outcome;
            }
            let now = clock::now();
            if now < next_tick {
                queue.signals.supervisor.wait(seen, next_tick - now);
                continue;
            }
            next_tick = now + self.settings.tick;
            match session.disk().watchdog().tick().filter(|(age, _)| *age >= STALL_TICKS) {
                Some((age, call)) if age >= self.abandon_ticks => {
                    self.abandon_ticks = (self.abandon_ticks * 2).min(ABANDON_TICKS_MAX);
                    return Err(Fault::Stalled(call));
                }
                Some((_, call)) => self.report_stall(&Fault::Stalled(call)),
                None if queue.set_degraded(Degradation::Stalled, None) => tracing::info!("the disk responds again"),
                None if queue.status() == crate::Status::Ok => self.backoff = BACKOFF_MIN,
                None => {}
            }
        }
    }

    fn begin_read_only(&mut self) {
        match self.opener.open_read_only() {
            Ok(disk) => {
                let session = Arc::new(Session::read_only(disk, Arc::clone(&self.queue), self.clock));
                self.current.set(Arc::downgrade(self.read_only.insert(session)));
            }
            Err(error) => tracing::error!(%error, "history cannot be read until the disk has free space"),
        }
    }

    fn begin(&mut self, disk: Disk) -> Result<Arc<Session>, Fault> {
        if let Some(read_only) = self.read_only.take() {
            read_only.disk().abandon();
        }
        let damaged = disk.index()?.segments().damaged().len();
        let generation = self.opener.generation(self.clock.now_ms());
        let session = Arc::new(Session::begin(disk, Arc::clone(&self.queue), generation, self.clock)?);
        self.current.set(Arc::downgrade(&session));
        session.report_damage(damaged);
        let commit_interval = self.settings.commit_interval;
        let started = session
            .update_gauges()
            .and_then(|()| session.check_free_space())
            .and_then(|_| start(&session, "store-write", move |session| writer::write(session, commit_interval)))
            .and_then(|()| start(&session, "store-sync", writer::sync))
            .and_then(|()| start(&session, "store-reclaim", reclaimer::run));
        if started.is_err() {
            session.end(started);
        }
        Ok(session)
    }

    fn end(&mut self, session: &Session, fault: Option<&Fault>) {
        let (index, checkpoint) = session.disk().abandon();
        self.opener.remember(&index, checkpoint, self.queue.end_session());
        self.current.set(Weak::new());
        let Some(fault) = fault else { return };
        self.report(fault);
        self.queue.set_degraded(Degradation::Stalled, None);
        // No watchdog covers a read that outlasts its session, whatever ended the session.
        if (matches!(fault, Fault::Stalled(_)) || self.reader.is_serving())
            && let Ok(reader) = Reader::spawn(Arc::clone(&self.queue), self.current.clone())
        {
            std::mem::replace(&mut self.reader, reader).retire(fault);
        }
    }

    fn reopen(&mut self) -> Result<Arc<Session>, Fault> {
        let start = clock::now();
        let opened = self.opener.open(self.clock.now_ms());
        let counters = &self.queue.counters;
        if let Some(loss) = self.opener.take_loss() {
            self.queue.void_markers();
            counters.quarantines.fetch_add(u64::from(matches!(loss, Loss::Quarantined(_))), Relaxed);
            counters.losses.fetch_add(1, Relaxed);
        }
        let (disk, _) = opened?;
        tracing::info!("store is open again");
        counters.open_took(clock::now().saturating_duration_since(start));
        counters.reopens.fetch_add(1, Relaxed);
        self.begin(disk)
    }

    fn report(&self, fault: &Fault) {
        tracing::error!(error = %fault, pending = self.queue.pending_messages(), "store failed, will reopen");
        self.queue.counters.errors.fetch_add(1, Relaxed);
        self.queue.set_degraded(Degradation::Failed, Some(fault));
    }

    fn report_stall(&self, stall: &Fault) {
        if self.queue.set_degraded(Degradation::Stalled, Some(stall)) {
            self.queue.counters.stalls.fetch_add(1, Relaxed);
            tracing::error!(pending = self.queue.pending_messages(), "{stall}");
        }
    }

    fn wait_for_stop(&self, deadline: Instant) {
        loop {
            let (seen, now) = (self.queue.signals.supervisor.count(), clock::now());
            if now >= deadline || self.queue.stopping().is_some() {
                return;
            }
            self.queue.signals.supervisor.wait(seen, deadline - now);
        }
    }
}

/// Starts a thread whose result, or panic, ends the session.
fn start(
    session: &Arc<Session>,
    name: &'static str,
    run: impl FnOnce(&Session) -> Result<(), Fault> + Send + 'static,
) -> Result<(), Fault> {
    let session = Arc::clone(session);
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        session.end(catch_unwind(AssertUnwindSafe(|| run(&session))).unwrap_or(Err(Fault::Panicked(name))));
    })?;
    Ok(())
}

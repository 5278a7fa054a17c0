//! Commands on their way to the store's thread, and what becomes of them while that is at the disk.
//!
//! Invariants:
//! - What is to be written is handed out in the order in which it was accepted, and so are questions; a question comes behind
//!   what was accepted before it.
//! - When the thread is at the disk for longer than [`TICK`], all that was accepted is given to the journal, and what comes then
//!   once a tick. So a killed process loses what is younger than a few ticks, however slow the disk is.
//! - The lock is free whenever the thread is at the disk, and never held during a write. While the thread waits for any command
//!   it holds the lock: nothing has to be looked after then, and an idle store wakes nobody.

use std::{
    collections::VecDeque,
    io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        mpsc::{Receiver, RecvTimeoutError, TryRecvError},
    },
    thread,
    time::{Duration, Instant},
};

use crate::{
    block, clock,
    journal::Journal,
    key::BlockId,
    pending::{Pending, Write},
    store::Command,
};

/// How long the disk may take before the journal is written, and how often it is then.
const TICK: Duration = Duration::from_millis(25);

/// See the module.
pub(crate) struct Intake {
    state: Mutex<State>,
}

struct State {
    commands: Receiver<Command>,
    /// Accepted before all that is in the channel.
    ahead: VecDeque<Command>,
    visit: Option<Visit>,
    closed: bool,
}

/// The thread is at the disk.
pub(crate) struct Visit {
    pub(crate) journal: Arc<Mutex<Journal>>,
    pub(crate) pending: Arc<Pending>,
    /// The last block before it.
    pub(crate) last: BlockId,
    /// It writes what is pending.
    pub(crate) commits: bool,
    pub(crate) since: Instant,
    /// So many of the commands are in the journal, and with them what is pending; `None` = nothing was written.
    pub(crate) written: Option<usize>,
}

/// What is to be written.
struct Batch {
    journal: Arc<Mutex<Journal>>,
    /// It has everything that waits, and not only what came since the batch before.
    is_whole: bool,
    /// What waits, each with the last block before the commit that is to take it.
    entries: Vec<(BlockId, Arc<Pending>)>,
}

impl Intake {
    pub(crate) fn new(commands: Receiver<Command>) -> Intake {
        Intake { state: Mutex::new(State { commands, ahead: VecDeque::new(), visit: None, closed: false }) }
    }

    /// The next command, as [`Receiver::recv_timeout`] has it.
    pub(crate) fn next(&self, wait: Duration) -> Result<Command, RecvTimeoutError> {
        let mut state = self.lock();
        state.ahead.pop_front().map_or_else(|| state.commands.recv_timeout(wait), Ok)
    }

    /// As `next`, but if none is there the thread sleeps until the time is over or it is unparked, whatever comes meanwhile.
    pub(crate) fn next_or_sleep(&self, wait: Duration) -> Result<Command, RecvTimeoutError> {
        let mut state = self.lock();
        let next = state.ahead.pop_front().map_or_else(|| state.commands.try_recv(), Ok);
        drop(state);
        next.map_err(|error| match error {
            TryRecvError::Disconnected => RecvTimeoutError::Disconnected,
            TryRecvError::Empty => {
                thread::park_timeout(wait);
                RecvTimeoutError::Timeout
            }
        })
    }

    /// All that is to be written and was accepted so far, for the commit that begins: what the journal has is in one commit or
    /// in the other as a whole. Questions stay where they are; they may see more than they have to.
    pub(crate) fn take_writes(&self) -> Vec<Write> {
        let mut guard = self.lock();
        let state = &mut *guard;
        let (mut writes, mut others) = (Vec::new(), VecDeque::new());
        for command in state.ahead.drain(..).chain(state.commands.try_iter()) {
            match command {
                Command::Write(write) => writes.push(write),
                question @ (Command::Read(..) | Command::Scan(_) | Command::Close(_)) => others.push_back(question),
            }
        }
        state.ahead = others;
        writes
    }

    /// Does what the thread has to do at the disk, and says whether the journal was written meanwhile.
    pub(crate) fn during<T>(&self, visit: Option<Visit>, work: impl FnOnce() -> T) -> (T, bool) {
        self.lock().visit = visit;
        let outcome = work();
        let wrote = self.lock().visit.take().is_some_and(|visit| visit.written.is_some());
        (outcome, wrote)
    }

    /// There will be no more commands.
    pub(crate) fn close(&self) {
        self.lock().closed = true;
    }

    /// Looks after what waits while the thread is at the disk, until [`Intake::close`].
    pub(crate) fn keep_journal(&self) {
        let mut failed = false;
        loop {
            let batch = {
                let mut state = self.lock();
                if state.closed {
                    return;
                }
                state.gather(failed, clock::now())
            };
            if let Some(outcome) = batch.map(|batch| batch.write()) {
                let error = outcome.err();
                if let (Some(error), false) = (&error, failed) {
                    tracing::warn!(%error, "the disk is slow and the journal cannot be written: a kill would lose more than promised");
                }
                failed = error.is_some();
            }
            thread::sleep(TICK);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// What is not in the journal yet, if the thread has been at the disk for long; everything, if the last batch `failed`.
    fn gather(&mut self, failed: bool, now: Instant) -> Option<Batch> {
        let visit = self.visit.as_mut().filter(|visit| visit.since + TICK <= now)?;
        self.ahead.extend(self.commands.try_iter());
        let written = visit.written.filter(|_| !failed);
        let mut entries = Vec::new();
        if written.is_none() && visit.pending.sections().next().is_some() {
            entries.push((visit.last, Arc::clone(&visit.pending)));
        }
        let mut later = Pending::default();
        for command in self.ahead.range(written.unwrap_or(0)..) {
            if let Command::Write(write) = command {
                later.apply(write.clone());
            }
        }
        if later.sections().next().is_some() {
            let blocks = if visit.commits { block::in_blocks(visit.pending.sections()).len() } else { 0 };
            entries.push((BlockId(visit.last.0 + u64::try_from(blocks).unwrap_or(0)), Arc::new(later)));
        }
        if entries.is_empty() {
            return None;
        }
        visit.written = Some(self.ahead.len());
        Some(Batch { journal: Arc::clone(&visit.journal), is_whole: written.is_none(), entries })
    }
}

impl Batch {
    fn write(&self) -> io::Result<()> {
        let mut journal = self.journal.lock().unwrap_or_else(PoisonError::into_inner);
        if self.is_whole {
            journal.begin()?;
        }
        self.entries.iter().try_for_each(|(after, waiting)| journal.write(*after, waiting))
    }
}

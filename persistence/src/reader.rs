//! The thread that answers reads and scans. It waits for neither writes nor syncs.
//!
//! Invariant: every accepted request gets exactly one reply, also while the store has no disk and after it was stopped.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
};

use crate::{
    ReadError, ScanPage, Status,
    error::Fault,
    queue::{Queue, Request},
    reading::Reading,
    session::{IDLE, Session},
    signal::lock,
};

/// A reader thread. The supervisor replaces it when it may be blocked in a read.
pub(crate) struct Reader {
    queue: Arc<Queue>,
    session: Mutex<Weak<Session>>,
    replaced: AtomicBool,
}

impl Reader {
    pub(crate) fn spawn(queue: Arc<Queue>) -> io::Result<Arc<Reader>> {
        let reader = Arc::new(Reader { queue, session: Mutex::default(), replaced: AtomicBool::new(false) });
        let running = Arc::clone(&reader);
        thread::Builder::new().name("store-read".to_owned()).spawn(move || running.run())?;
        Ok(reader)
    }

    pub(crate) fn set_session(&self, session: Weak<Session>) {
        *lock(&self.session) = session;
    }

    /// Lets the thread end after its present request, for which the writer no longer waits.
    pub(crate) fn retire(&self) {
        self.replaced.store(true, Relaxed);
        self.queue.end_request();
    }

    fn run(&self) {
        while !self.replaced.load(Relaxed) {
            let (seen, is_stopping) = (self.queue.signals.reader.count(), self.queue.stopping().is_some());
            match self.queue.begin_request() {
                Some((accepted, request)) => {
                    if catch_unwind(AssertUnwindSafe(|| self.serve(accepted, request))).is_err() {
                        tracing::error!("a read of the store panicked");
                        self.queue.end_request();
                    }
                }
                None if is_stopping => return,
                None => self.queue.signals.reader.wait(seen, IDLE),
            }
        }
    }

    fn serve(&self, accepted: u64, request: Request) {
        let count_damaged = |damaged: u64| {
            self.queue.counters.damaged.fetch_add(damaged, Relaxed);
        };
        let scanned = |page: &ScanPage| count_damaged(page.damaged);
        match request {
            Request::Read(query, reply) => {
                reply(self.answer(accepted, |it| it.read(&query)).inspect(|page| count_damaged(page.damaged)));
            }
            Request::ScanSlot(slot, after, max_bytes, reply) => {
                reply(self.answer(accepted, |it| it.scan_slot(slot, after, max_bytes)).inspect(scanned));
            }
            Request::Scan(wanted, after, max_bytes, reply) => {
                reply(self.answer(accepted, |it| it.scan(&wanted, after, max_bytes)).inspect(scanned));
            }
        }
    }

    fn answer<T>(&self, accepted: u64, read: impl FnOnce(&Reading<'_>) -> Result<T, Fault>) -> Result<T, ReadError> {
        let queue = &self.queue;
        queue.counters.reads.fetch_add(1, Relaxed);
        let on_damage = |records: usize| {
            tracing::error!(records, "history on disk is damaged; the records are left out");
            queue.counters.losses.fetch_add(1, Relaxed);
        };
        let session = lock(&self.session).upgrade();
        let answer = match (session, queue.status()) {
            (Some(session), _) => {
                let queued = &|filter: &dyn Fn(&_) -> bool| queue.unwritten(accepted, filter);
                // The queue is rewound when a session ends, so an answer counts only if the session outlasted it.
                let answer = read(&Reading { disk: session.disk(), queued, on_damage: &on_damage });
                answer.and_then(|it| session.disk().watchdog().check().map(|()| it)).map_err(|fault| {
                    let reason = fault.to_string().into();
                    session.end(Err(fault));
                    reason
                })
            }
            (None, Status::Degraded(reason)) => Err(reason),
            (None, Status::Ok) => Err(Fault::Abandoned.to_string().into()),
        };
        if !self.replaced.load(Relaxed) {
            queue.end_request();
        }
        answer.map_err(|reason| ReadError::Failed { reason })
    }
}

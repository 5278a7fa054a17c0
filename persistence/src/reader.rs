//! The thread that serves reads, scans and repairs. It does not wait for the writes and syncs of the log.
//!
//! Invariant: every accepted request gets exactly one reply, even while the store has no disk or after it was stopped.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
};

use crate::{
    ReadError, ScanPage, Status, clock,
    error::Fault,
    queue::{Queue, Reply, Request},
    reading::Reading,
    repair,
    session::{CurrentSession, IDLE},
    signal::lock,
};

/// Replies to a request with an error, unless it has had its reply.
type Failure = Box<dyn FnOnce(ReadError) + Send>;

/// A reader thread. The supervisor replaces it when it may be blocked in a read.
pub(crate) struct Reader {
    queue: Arc<Queue>,
    session: CurrentSession,
    replaced: AtomicBool,
    /// Set while a request is being served.
    failure: Mutex<Option<Failure>>,
}

impl Reader {
    pub(crate) fn spawn(queue: Arc<Queue>, session: CurrentSession) -> io::Result<Arc<Reader>> {
        let reader = Arc::new(Reader { queue, session, replaced: AtomicBool::new(false), failure: Mutex::default() });
        let running = Arc::clone(&reader);
        thread::Builder::new().name("store-read".to_owned()).spawn(move || running.run())?;
        Ok(reader)
    }

    pub(crate) fn is_serving(&self) -> bool {
        lock(&self.failure).is_some()
    }

    /// Fails the current request so that the writer stops waiting for it, and makes the thread exit afterwards.
    pub(crate) fn retire(&self, fault: &Fault) {
        self.replaced.store(true, Relaxed);
        self.queue.end_request();
        self.fail_request(fault);
    }

    fn fail_request(&self, fault: &Fault) {
        let Some(failure) = lock(&self.failure).take() else { return };
        let error = ReadError::Failed { reason: fault.to_string().into() };
        if catch_unwind(AssertUnwindSafe(|| failure(error))).is_err() {
            tracing::error!("the reply to a read of the store panicked");
        }
    }

    /// Shares `reply` between the returned function and [`Reader::fail_request`]. Only the first of them calls it.
    fn share<T: 'static>(&self, reply: Reply<T>) -> impl FnOnce(Result<T, ReadError>) {
        let reply = Arc::new(Mutex::new(Some(reply)));
        let once = move |result| {
            let Some(reply) = lock(&reply).take() else { return };
            reply(result);
        };
        let fail = once.clone();
        *lock(&self.failure) = Some(Box::new(move |error| fail(Err(error))));
        move |result| {
            *lock(&self.failure) = None;
            once(result);
        }
    }

    fn run(&self) {
        while !self.replaced.load(Relaxed) {
            let (seen, is_stopping) = (self.queue.signals.reader.count(), self.queue.stopping().is_some());
            match self.queue.begin_request() {
                Some((accepted, request)) => {
                    if catch_unwind(AssertUnwindSafe(|| self.serve(accepted, request))).is_err() {
                        tracing::error!("a read of the store panicked");
                        self.end_request();
                        self.fail_request(&Fault::Panicked("store-read"));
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
            Request::Read(_, at, reply) if self.queue.is_overdue(clock::now().saturating_duration_since(at)) => {
                self.end_request();
                reply(Err(ReadError::Failed { reason: "reads arrive faster than they are served".into() }));
            }
            Request::Read(query, _, reply) => {
                let reply = self.share(reply);
                reply(self.execute(accepted, |it| it.read(&query)).inspect(|page| count_damaged(page.damaged)));
            }
            Request::Repair(copies, reply) => {
                let (reply, is_writable) = (self.share(reply), self.queue.status() == Status::Ok);
                reply(self.execute(accepted, |it| if is_writable { repair::replace(it.disk, &copies) } else { Ok(0) }));
            }
            Request::ScanSlot(slot, after, max_bytes, reply) => {
                let reply = self.share(reply);
                reply(self.execute(accepted, |it| it.scan_slot(slot, after, max_bytes)).inspect(scanned));
            }
            Request::Scan(wanted, after, max_bytes, reply) => {
                let reply = self.share(reply);
                reply(self.execute(accepted, |it| it.scan(&wanted, after, max_bytes)).inspect(scanned));
            }
        }
    }

    fn execute<T>(&self, accepted: u64, read: impl FnOnce(&Reading<'_>) -> Result<T, Fault>) -> Result<T, ReadError> {
        let queue = &self.queue;
        queue.counters.reads.fetch_add(1, Relaxed);
        let on_damage = |records: usize| tracing::error!(records, "history on disk is damaged");
        let session = self.session.get();
        let result = match (session, queue.status()) {
            (Some(session), _) => {
                let queued = &|filter: &dyn Fn(&_) -> bool| queue.unwritten(accepted, filter);
                // The queue is rewound when a session ends, so a result is valid only if the session is still running.
                let result = read(&Reading { disk: session.disk(), queued, on_damage: &on_damage });
                result.and_then(|it| session.disk().watchdog().check().map(|()| it)).map_err(|fault| {
                    let reason = fault.to_string().into();
                    session.end(Err(fault));
                    reason
                })
            }
            (None, Status::Degraded(reason)) => Err(reason),
            (None, Status::Ok) => Err(Fault::Abandoned.to_string().into()),
        };
        self.end_request();
        result.map_err(|reason| ReadError::Failed { reason })
    }

    /// After a replacement, the request that the queue tracks belongs to the next reader.
    fn end_request(&self) {
        if !self.replaced.load(Relaxed) {
            self.queue.end_request();
        }
    }
}

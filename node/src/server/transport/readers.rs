//! The readers of all WebSockets of a shard, and the poller that reports their sockets.
//!
//! A task and a Tokio registration per socket would add 400 bytes to every idle client. Instead, the sockets share one
//! poller, which Tokio watches as a single file descriptor.
//!
//! Invariants:
//! - Ready readers take turns, one read each, so a flooding client cannot starve the others.
//! - The kernel reports only changes. A reader therefore stays queued until it has emptied its socket or is paused.
//! - Running a reader without a cause is harmless, so a token may be reused while events for it are under way.

use std::{
    collections::{BTreeSet, VecDeque},
    future::poll_fn,
    io,
    rc::Rc,
    task,
    time::{Duration, Instant},
};

use mio::{Events, Poll, Token};
use slab::Slab;
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::mpsc,
};

use super::websocket::{Reader, Readiness, Step};
use crate::{
    formats::{conn_key::ConnKey, maps::OwnMap},
    logging::log_limit::warn_limited,
    metrics::RejectReason,
    runtime::clock,
    shard::{Shard, connection::ws_writer::WireHandle, transport::raw_socket::ReaderWaker},
};

/// The most events taken from the kernel at once.
const EVENTS_MAX: usize = 1_024;
/// The most reads between two turns of the shard.
const READS_MAX: usize = 128;
/// How long the readers collect bursts after a turn that has left work for the next one.
const BURST_TIME: Duration = Duration::from_secs(1);

struct Entry {
    reader: Reader,
    ready: Readiness,
    is_queued: bool,
}

/// The readers of one shard's WebSockets, indexed by their tokens.
pub(crate) struct Readers {
    poller: AsyncFd<Poll>,
    events: Events,
    entries: Slab<Entry>,
    /// The readers that have work, in the order in which they run.
    queue: VecDeque<Token>,
    deadlines: Deadlines,
    /// Carries the tokens of readers whose pause or connection has ended. Every `serve` empties it.
    wake: mpsc::UnboundedSender<Token>,
    woken: mpsc::UnboundedReceiver<Token>,
    collects_bursts_until: Instant,
}

impl Readers {
    /// Creates the poller, on the current runtime.
    ///
    /// # Errors
    /// No file descriptor is available.
    pub(crate) fn new() -> io::Result<Readers> {
        #[expect(
            deprecated,
            reason = "sound because `Poll` owns its descriptor; the replacement is an unsafe function"
        )]
        let poller = AsyncFd::with_interest(Poll::new()?, Interest::READABLE)?;
        let (wake, woken) = mpsc::unbounded_channel();
        let (events, deadlines) = (Events::with_capacity(EVENTS_MAX), Deadlines::default());
        let (entries, queue) = (Slab::new(), VecDeque::new());
        Ok(Readers { poller, events, entries, queue, deadlines, wake, woken, collects_bursts_until: clock::now() })
    }

    /// Starts reading a connection's WebSocket. `rest` holds the bytes that arrived together with the upgrade request.
    pub(crate) fn start(&mut self, shard: &Shard, key: ConnKey, line: Rc<WireHandle>, rest: &[u8]) {
        let token = Token(self.entries.vacant_key());
        let waker = ReaderWaker::new(token, self.wake.clone());
        if let Err(error) = line.tcp().register(self.poller.get_ref().registry(), &waker) {
            warn_limited!(%error, "closed a WebSocket because the kernel refused to poll its socket");
            shard.context().metrics.rejected.of(RejectReason::Descriptors).inc();
            return shard.with(|gateway| gateway.handle_websocket_closed(key, &line, false, Some(1013), clock::now()));
        }
        line.set_reader(waker);
        let reads_until_blocked = line.tcp().is_tls() || !shard.context().settings().config.workers.enabled;
        let reader = Reader::start(shard, key, line, rest);
        let ready = Readiness { reads_until_blocked, ..Readiness::default() };
        self.entries.insert(Entry { reader, ready, is_queued: false });
        self.schedule_read(token);
    }

    /// Whether `serve` has work without a further event.
    pub(crate) fn has_ready(&self) -> bool {
        !(self.queue.is_empty() && self.woken.is_empty())
    }

    /// When `serve` is due even without an event.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.deadlines.first()
    }

    /// Completes when a socket has an event or a reader was woken. Cancel safe.
    pub(crate) async fn ready(&mut self) {
        let woken = poll_fn(|cx| {
            if self.poller.poll_read_ready(cx).is_ready() { task::Poll::Ready(None) } else { self.woken.poll_recv(cx) }
        });
        if let Some(token) = woken.await {
            self.schedule_read(token);
        }
    }

    /// Records that a turn has left work, as the fan-out to a large room does. The messages of a burst share the writes
    /// to such a room only if they arrive together, which is worth another read after each short one.
    pub(crate) fn note_unfinished_turn(&mut self, now: Instant) {
        self.collects_bursts_until = now + BURST_TIME;
    }

    /// Runs the ready readers, until the shard needs a turn.
    pub(crate) fn serve(&mut self, shard: &Shard, now: Instant) {
        self.take_events();
        while let Some(token) = self.woken.try_recv().ok().or_else(|| self.deadlines.pop_due(now)) {
            self.schedule_read(token);
        }
        for _ in 0..READS_MAX {
            let Some(token) = self.queue.pop_front() else { break };
            if self.run(shard, token, now) == Step::Yield || shard.needs_turn() {
                break;
            }
        }
    }

    fn run(&mut self, shard: &Shard, token: Token, now: Instant) -> Step {
        let Some(entry) = self.entries.get_mut(token.0) else { return Step::Done };
        entry.ready.collects_bursts = now < self.collects_bursts_until;
        let step = entry.reader.step(shard, &mut entry.ready);
        self.deadlines.set(token, entry.reader.deadline().filter(|_| step == Step::Wait));
        match step {
            Step::Wait => entry.is_queued = false,
            Step::Again | Step::Yield => self.queue.push_back(token),
            Step::Done => drop(self.entries.remove(token.0)),
        }
        step
    }

    /// Queues the readers of the sockets that the kernel reports.
    fn take_events(&mut self) {
        self.events.clear();
        // `WouldBlock` makes Tokio wait for the next event. After any other result the poller counts as ready, so a
        // full batch or an interrupted call is followed by another.
        let _ = self.poller.try_io_mut(Interest::READABLE, |poller| {
            poller.poll(&mut self.events, Some(Duration::ZERO))?;
            if self.events.iter().count() < EVENTS_MAX { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
        });
        for event in &self.events {
            let Some(entry) = self.entries.get_mut(event.token().0) else { continue };
            let hung_up = event.is_read_closed() || event.is_error();
            entry.ready.readable |= hung_up || event.is_readable();
            entry.ready.reads_until_blocked |= hung_up;
            entry.ready.writable |= hung_up || event.is_writable();
            entry.enqueue(event.token(), &mut self.queue);
        }
    }

    fn schedule_read(&mut self, token: Token) {
        if let Some(entry) = self.entries.get_mut(token.0) {
            entry.ready.readable = true;
            entry.enqueue(token, &mut self.queue);
        }
    }
}

impl Entry {
    fn enqueue(&mut self, token: Token, queue: &mut VecDeque<Token>) {
        if !std::mem::replace(&mut self.is_queued, true) {
            queue.push_back(token);
        }
    }
}

/// The deadlines of waiting readers. Only a reader with an incomplete message or an ended connection has one.
#[derive(Default)]
struct Deadlines {
    by_time: BTreeSet<(Instant, Token)>,
    by_token: OwnMap<Token, Instant>,
}

impl Deadlines {
    fn set(&mut self, token: Token, deadline: Option<Instant>) {
        if let Some(earlier) = self.by_token.remove(&token) {
            self.by_time.remove(&(earlier, token));
        }
        if let Some(deadline) = deadline {
            self.by_token.insert(token, deadline);
            self.by_time.insert((deadline, token));
        }
    }

    fn first(&self) -> Option<Instant> {
        self.by_time.first().map(|(deadline, _)| *deadline)
    }

    fn pop_due(&mut self, now: Instant) -> Option<Token> {
        let (_, token) = *self.by_time.first().filter(|(deadline, _)| *deadline <= now)?;
        self.set(token, None);
        Some(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_has_only_its_latest_deadline_and_is_due_once() {
        let (mut deadlines, start) = (Deadlines::default(), clock::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (token, seconds) in [(0, 1), (1, 3), (2, 2), (0, 4), (3, 3)] {
            deadlines.set(Token(token), Some(at(seconds)));
        }
        deadlines.set(Token(2), None);
        assert_eq!((deadlines.first(), deadlines.pop_due(at(2))), (Some(at(3)), None));
        let due: Vec<Token> = std::iter::from_fn(|| deadlines.pop_due(at(4))).collect();
        assert_eq!(due, [Token(1), Token(3), Token(0)]);
        assert!(deadlines.first().is_none() && deadlines.by_token.is_empty());
    }
}

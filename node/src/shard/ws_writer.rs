//! The WebSocket of a connection, as a candidate or as its transport: the only thing that writes to it.
//!
//! Invariants:
//! - every write ends in `settle`, which alone counts who lags, starts the wait for the kernel, and says when it is too late;
//! - somebody waits for the kernel (`Next::Await`) exactly while the wire lags;
//! - a wire that is taken out of its connection is ended (`close`, `end`): its cursors are released and its tasks, which
//!   hold the same `Line`, learn of it and stop.

use std::{
    cell::{Cell, RefCell},
    hint::black_box,
    io,
    rc::Rc,
    task::Waker,
};

use bytes::Bytes;
use protocol::engine::{frame, session::CloseReason};
use tokio::sync::{Notify, futures::Notified};

use crate::shard::{
    counters::Tally,
    outbox::{Outbox, Progress},
    room::{Rooms, StreamId},
    tcp::Tcp,
};

/// What a wire shares with the tasks that wait for its socket.
#[derive(Debug)]
pub(crate) struct Line {
    tcp: Tcp,
    ended: Cell<bool>,
    /// Told once, when it has.
    end: Notify,
    /// The socket must not be read for now.
    paused: Cell<bool>,
    /// Wakes the reader when the pause ends.
    reader: RefCell<Option<Waker>>,
}

impl Line {
    /// The socket; only the wire writes to it.
    pub(crate) fn tcp(&self) -> &Tcp {
        &self.tcp
    }

    /// Stops or resumes reading. While the socket is not read, TCP flow control slows the client down.
    pub(crate) fn set_paused(&self, paused: bool) {
        if self.paused.replace(paused)
            && !paused
            && let Some(reader) = self.reader.take()
        {
            reader.wake();
        }
    }

    /// Whether reading is paused. If so, `reader` is woken when it resumes.
    pub(crate) fn is_paused(&self, reader: &Waker) -> bool {
        if self.paused.get() {
            self.reader.replace(Some(reader.clone()));
        }
        self.paused.get()
    }

    /// Whether the wire has ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended.get()
    }

    /// Completes when the wire ends; never, if it has ended already. Cancel safe.
    pub(crate) fn end(&self) -> Notified<'_> {
        self.end.notified()
    }

    /// Completes when the wire has ended. Cancel safe.
    pub(crate) async fn ended(&self) {
        if !self.has_ended() {
            self.end().await;
        }
    }

    /// Reads until the peer has closed too, and throws it away. Cancel safe.
    pub(crate) async fn discard(&self) {
        while self.tcp.readable().await.is_ok() {
            match discard_some(&self.tcp) {
                Ok(0) => return,
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(_) => return,
            }
        }
    }
}

/// Apart from the task, so that the buffer does not live in it while it waits.
fn discard_some(tcp: &Tcp) -> io::Result<usize> {
    tcp.try_read(&mut [0; 4096])
}

/// What has to follow a write.
#[derive(Debug)]
#[must_use]
pub(crate) enum Next {
    /// Nothing.
    Nothing,
    /// Somebody has to wait until the kernel takes more, and say so to `catch_up`.
    Await(Rc<Line>),
    /// The peer is too far behind to be kept.
    Behind,
    /// The peer is gone.
    Lost,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Wire {
    line: Rc<Line>,
    outbox: Outbox,
    /// It is counted among those that lag.
    lags: bool,
    /// Messages leave by it. The session knows that too, and is another piece of memory.
    is_transport: bool,
}

impl Wire {
    /// A candidate that writes to this socket.
    pub(crate) fn new(tcp: Tcp) -> Wire {
        let line = Rc::new(Line {
            tcp,
            ended: Cell::new(false),
            end: Notify::new(),
            paused: Cell::new(false),
            reader: RefCell::new(None),
        });
        Wire { line, outbox: Outbox::default(), lags: false, is_transport: false }
    }

    /// From now on it is no candidate any more.
    pub(crate) fn become_transport(&mut self) {
        self.is_transport = true;
    }

    /// Whether messages leave by it.
    pub(crate) fn is_transport(&self) -> bool {
        self.is_transport
    }

    /// What its tasks get.
    pub(crate) fn line(&self) -> &Rc<Line> {
        &self.line
    }

    /// Whether this is its line.
    pub(crate) fn is(&self, line: &Rc<Line>) -> bool {
        Rc::ptr_eq(&self.line, line)
    }

    /// Whether it takes less than it is given.
    pub(crate) fn lags(&self) -> bool {
        self.lags
    }

    /// Brings what a write reads into the processor's cache.
    pub(crate) fn warm(&self) {
        black_box((self.is_transport, self.outbox.is_lagging()));
        self.line.tcp.warm();
    }

    /// Room for frames that only this client gets; they leave with the next `flush`.
    pub(crate) fn own(&mut self) -> &mut Vec<u8> {
        self.outbox.own()
    }

    /// Writes its own frames.
    pub(crate) fn flush(&mut self, queue_bytes: usize, tally: &mut Tally) -> Next {
        let progress = self.outbox.flush(&self.line.tcp);
        self.settle(progress, queue_bytes, tally)
    }

    /// Writes frames that others may get too, behind its own.
    pub(crate) fn write_shared(&mut self, frames: &Bytes, queue_bytes: usize, tally: &mut Tally) -> Next {
        tally.writes += u64::from(!self.lags);
        let progress = self.outbox.write_shared(&self.line.tcp, frames);
        self.settle(progress, queue_bytes, tally)
    }

    /// Writes a stream's turn (`turn` stands in its log from `start` on).
    ///
    /// The flag says whether a cursor into the log was made: the log must then be kept (`Rooms::give_back`).
    #[inline(always)]
    pub(crate) fn write_turn(
        &mut self,
        (stream, start, turn): (StreamId, u64, &[u8]),
        queue_bytes: usize,
        tally: &mut Tally,
    ) -> (Next, bool) {
        tally.writes += u64::from(!self.lags);
        let (progress, cursor) = self.outbox.write_turn(&self.line.tcp, stream, start, turn);
        (self.settle(progress, queue_bytes, tally), cursor)
    }

    /// Catches up as far as the kernel lets it.
    pub(crate) fn catch_up(&mut self, rooms: &mut Rooms, queue_bytes: usize, tally: &mut Tally) -> Next {
        tally.writes += 1;
        let progress = self.outbox.catch_up(&self.line.tcp, rooms);
        self.settle(progress, queue_bytes, tally)
    }

    /// Bytes that wait in it.
    pub(crate) fn behind(&self) -> usize {
        self.outbox.behind()
    }

    /// To be asked once a second: whether it has been beyond `queue_bytes` for too long without catching up.
    pub(crate) fn stays_behind(&mut self, queue_bytes: usize) -> bool {
        self.outbox.stays_behind(queue_bytes)
    }

    /// Says goodbye, with a code and the reason if there is something to tell, and ends it. Whoever does not read loses what waits:
    /// it would only move into the kernel, and stand before the reason.
    pub(crate) fn close(
        mut self,
        code: Option<u16>,
        reason: Option<CloseReason>,
        rooms: &mut Rooms,
        tally: &mut Tally,
    ) {
        let reads = !matches!(reason, Some(CloseReason::SlowConsumer | CloseReason::PingTimeout));
        if reads || self.outbox.cut(&self.line.tcp, rooms) {
            match code {
                Some(code) => frame::put_close(self.own(), code, reason.map_or("", CloseReason::as_str)),
                None => self.own().extend_from_slice(&[0x88, 0]),
            }
        }
        self.end(rooms, tally);
    }

    /// Ends it: what the kernel takes now still leaves, the rest is given up. The peer is told that nothing follows.
    pub(crate) fn end(mut self, rooms: &mut Rooms, tally: &mut Tally) {
        self.outbox.finish(&self.line.tcp, rooms);
        tally.bytes_sent += self.outbox.take_sent();
        tally.lagging -= i64::from(self.lags);
        self.line.tcp.shut_down_write();
    }

    #[inline]
    fn settle(&mut self, progress: Progress, queue_bytes: usize, tally: &mut Tally) -> Next {
        tally.bytes_sent += self.outbox.take_sent();
        let lagged = std::mem::replace(&mut self.lags, self.outbox.is_lagging());
        tally.lagging += i64::from(self.lags) - i64::from(lagged);
        match progress {
            Progress::Broken => Next::Lost,
            Progress::Behind => Next::Behind,
            Progress::Blocked if self.outbox.is_over(queue_bytes) => Next::Behind,
            Progress::Blocked if !lagged => Next::Await(self.line.clone()),
            Progress::Blocked | Progress::Done => Next::Nothing,
        }
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.line.ended.set(true);
        self.line.end.notify_waiters();
    }
}

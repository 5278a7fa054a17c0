//! The write side of a connection's WebSocket, whether it is an upgrade candidate or the transport. Nothing else writes
//! to it.
//!
//! Invariants:
//! - Every write ends in `finish_write`, the only place that marks and counts lagging connections, and detects a
//!   backlog over its limit.
//! - A wire that is removed from its connection is ended with `close` or `end`. That releases its cursors and stops its
//!   reader, which holds the same `WireHandle`.

use std::{
    cell::{Cell, OnceCell},
    fmt,
    hint::black_box,
    rc::Rc,
};

use bytes::Bytes;
use protocol::engine::{frame, session::CloseReason};

use super::{
    outbox::{Footprint, Outbox, Progress},
    probe::Probe,
};
use crate::shard::{
    counters::Tally,
    room::{Rooms, StreamId},
    transport::{
        bodies::Sharing,
        deflate::{Deflater, Window},
        raw_socket::ReaderWaker,
        tcp::Tcp,
    },
};
use crate::state::client_limits::Stall;

/// How a client learns that the node closes its WebSocket.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CloseSignal {
    /// A close frame, with or without a code.
    Frame(Option<u16>),
    /// The end of the stream, without a close frame.
    HalfClose,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WriteSide {
    Open,
    /// Nothing more may be queued, and the write side is shut down once the kernel has all output.
    HalfClosing,
    /// The close frame has been queued or the write side is shut down, so nothing more may be queued.
    Closed,
}

/// The state that a `Wire` shares with the reader of its TCP socket.
pub(crate) struct WireHandle {
    tcp: Tcp,
    /// The shard's compressor and the negotiated window, if the client accepted `permessage-deflate`.
    deflater: Option<Rc<Deflater>>,
    window: Option<Window>,
    /// Whether this WebSocket is the transport. Duplicates the session's state, so that a fan-out avoids a cache miss.
    is_transport: Cell<bool>,
    write_side: Cell<WriteSide>,
    ended: Cell<bool>,
    /// Whether the wire has a backlog that the kernel has not accepted.
    lags: Cell<bool>,
    /// The socket must not be read for now.
    paused: Cell<bool>,
    /// Wakes the reader when the pause ends or the `Wire` is dropped.
    reader: OnceCell<ReaderWaker>,
    /// Present while a live trace follows the connection.
    probe: Cell<Option<Rc<Probe>>>,
}

impl fmt::Debug for WireHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WireHandle").field("tcp", &self.tcp).field("ended", &self.ended).finish_non_exhaustive()
    }
}

impl WireHandle {
    /// The TCP socket. Only the `Wire` writes to it.
    pub(crate) fn tcp(&self) -> &Tcp {
        &self.tcp
    }

    /// The window of outgoing messages, if compression was negotiated.
    pub(crate) fn window(&self) -> Option<Window> {
        self.window
    }

    /// As [`Deflater::compress_frames`]. Returns `None` if compression was not negotiated.
    pub(crate) fn compress(&self, frames: &[u8]) -> Option<Vec<u8>> {
        self.deflater.as_ref()?.compress_frames(frames, self.window?, 0)
    }

    /// Stops or resumes reading. While the socket is not read, TCP flow control slows the client down.
    pub(crate) fn set_paused(&self, paused: bool) {
        if self.paused.replace(paused) && !paused {
            self.wake_reader();
        }
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.get()
    }

    /// Has `reader` woken when a pause ends or the `Wire` is dropped. A handle keeps its first reader.
    pub(crate) fn set_reader(&self, reader: ReaderWaker) {
        self.reader.get_or_init(|| reader);
    }

    /// A `RefCell` would move every handle into a larger size class.
    #[inline(always)]
    fn probe(&self) -> Option<Rc<Probe>> {
        self.probe.take().inspect(|probe| self.probe.set(Some(probe.clone())))
    }

    fn wake_reader(&self) {
        self.reader.get().into_iter().for_each(ReaderWaker::wake);
    }

    /// Whether the wire has a backlog, so that it must catch up when the socket becomes writable.
    pub(crate) fn lags(&self) -> bool {
        self.lags.get()
    }

    /// Whether the `Wire` has been dropped.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended.get()
    }
}

/// The action that the caller must take after a write.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub(crate) enum Next {
    Nothing,
    /// Close the connection, because the client lags too far.
    Behind,
    /// Close the connection, because it is broken.
    Lost,
}

/// The write side of one WebSocket, with its queue of unwritten output.
#[derive(Debug)]
pub(crate) struct Wire {
    handle: Rc<WireHandle>,
    outbox: Outbox,
}

impl Wire {
    /// Creates the write side of a WebSocket that is not yet the connection's transport. With a `window`, its
    /// messages are compressed.
    pub(crate) fn new(tcp: Tcp, window: Option<Window>, deflater: &Rc<Deflater>) -> Wire {
        let handle = Rc::new(WireHandle {
            tcp,
            deflater: window.map(|_| deflater.clone()),
            window,
            is_transport: Cell::new(false),
            write_side: Cell::new(WriteSide::Open),
            ended: Cell::new(false),
            lags: Cell::new(false),
            paused: Cell::new(false),
            reader: OnceCell::new(),
            probe: Cell::default(),
        });
        Wire { handle, outbox: Outbox::default() }
    }

    pub(crate) fn become_transport(&mut self) {
        self.handle.is_transport.set(true);
    }

    pub(crate) fn is_transport(&self) -> bool {
        self.handle.is_transport.get()
    }

    /// The state shared with the reader of this WebSocket.
    pub(crate) fn handle(&self) -> &Rc<WireHandle> {
        &self.handle
    }

    /// Whether `handle` belongs to this wire.
    pub(crate) fn is(&self, handle: &Rc<WireHandle>) -> bool {
        Rc::ptr_eq(&self.handle, handle)
    }

    /// Whether the wire has a backlog that the kernel has not accepted.
    pub(crate) fn lags(&self) -> bool {
        self.handle.lags()
    }

    pub(super) fn set_probe(&mut self, probe: Option<&Rc<Probe>>) {
        if self.handle.probe.replace(probe.cloned()).is_none() {
            probe.inspect(|probe| probe.start_after(self.backlog_bytes()));
        }
    }

    /// Passes the connection's own frames and then `frames` to the probe, just before the outbox takes both.
    #[inline(always)]
    fn show_offer(&mut self, frames: &[u8]) {
        if let Some(probe) = self.handle.probe() {
            probe.note_offered(self.outbox.own());
            probe.note_offered(frames);
        }
    }

    #[inline(always)]
    fn count_sent(&mut self, tally: &mut Tally) {
        let sent = self.outbox.take_sent();
        tally.bytes_sent += sent;
        self.handle.probe().inspect(|probe| probe.note_written(sent));
    }

    /// Moves the connection's own frames to the end of the backlog, if there is one.
    fn queue_own(&mut self) {
        if self.outbox.is_lagging() {
            self.show_offer(&[]);
            self.outbox.flush(&self.handle.tcp);
        }
    }

    /// As [`Outbox::discard_backlog`].
    fn discard_backlog(&mut self, rooms: &mut Rooms) -> bool {
        self.queue_own();
        let (lagged, is_whole) = (self.outbox.is_lagging(), self.outbox.discard_backlog(&self.handle.tcp, rooms));
        if lagged && let Some(probe) = self.handle.probe() {
            probe.note_cut(self.outbox.own().len());
        }
        is_whole
    }

    /// Prefetches the fields that a write reads into the CPU cache.
    pub(crate) fn prefetch(&self) {
        black_box((self.is_transport(), self.outbox.is_lagging()));
        self.handle.tcp.warm();
    }

    /// The buffer for frames that only this client gets. The next `flush` writes them.
    pub(crate) fn own(&mut self) -> &mut Vec<u8> {
        self.outbox.own()
    }

    /// Adds frames of the WebSocket layer itself, unless they would follow the close.
    pub(crate) fn put_control(&mut self, frames: &[u8]) {
        if self.handle.write_side.get() == WriteSide::Open {
            self.own().extend_from_slice(frames);
        }
    }

    /// Queues the signal behind all output. A close frame with a code also has the reason. The WebSocket can still be
    /// read, but is no longer the transport for output.
    pub(crate) fn put_close(&mut self, signal: CloseSignal, reason: Option<CloseReason>) {
        self.handle.is_transport.set(false);
        if self.handle.write_side.get() != WriteSide::Open {
            return;
        }
        match signal {
            CloseSignal::Frame(Some(code)) => {
                frame::put_close(self.own(), code, reason.map_or("", CloseReason::as_str));
            }
            CloseSignal::Frame(None) => self.own().extend_from_slice(&[0x88, 0]),
            CloseSignal::HalfClose => return self.handle.write_side.set(WriteSide::HalfClosing),
        }
        self.handle.write_side.set(WriteSide::Closed);
    }

    /// Performs a queued half-close if a write has left no backlog.
    fn half_close_if_due(&self) {
        if self.handle.write_side.get() == WriteSide::HalfClosing && !self.outbox.is_lagging() {
            self.handle.write_side.set(WriteSide::Closed);
            // The kernel must accept the `close_notify` of TLS, which is not written again.
            self.handle.tcp.allow_unsent();
            self.handle.tcp.shut_down_write();
        }
    }

    /// Adds the messages that `put` encodes to the connection's own frames, compressed if that was negotiated.
    pub(crate) fn put_messages(&mut self, put: impl FnOnce(&mut Vec<u8>)) {
        let own = self.outbox.own();
        let start = own.len();
        put(own);
        if let Some(compressed) = self.handle.compress(&own[start..]) {
            own.truncate(start);
            own.extend_from_slice(&compressed);
        }
    }

    /// Writes the connection's own frames.
    pub(crate) fn flush(&mut self, queue_bytes: usize, tally: &mut Tally) -> Next {
        self.show_offer(&[]);
        let progress = self.outbox.flush(&self.handle.tcp);
        self.half_close_if_due();
        self.finish_write(progress, queue_bytes, tally)
    }

    /// Writes frames shared with other connections, after the connection's own. `sharing` is as in
    /// [`Outbox::write_shared`].
    pub(crate) fn write_shared(
        &mut self,
        frames: &Bytes,
        sharing: Option<Sharing<'_>>,
        queue_bytes: usize,
        tally: &mut Tally,
    ) -> Next {
        tally.writes += u64::from(!self.lags());
        self.show_offer(frames);
        let progress = self.outbox.write_shared(&self.handle.tcp, frames, sharing);
        self.finish_write(progress, queue_bytes, tally)
    }

    /// Writes `turn`, the part of a room's log from position `start` on.
    ///
    /// The returned flag is set if unwritten bytes were queued as a new cursor into the log. The caller must report
    /// that to `Rooms::give_back`.
    #[inline(always)]
    pub(crate) fn write_turn(
        &mut self,
        (stream, start, turn): (StreamId, u64, &[u8]),
        queue_bytes: usize,
        tally: &mut Tally,
    ) -> (Next, bool) {
        tally.writes += u64::from(!self.lags());
        self.show_offer(turn);
        let (progress, cursor) = self.outbox.write_turn(&self.handle.tcp, stream, start, turn);
        (self.finish_write(progress, queue_bytes, tally), cursor)
    }

    /// Writes as much of the backlog as the kernel accepts.
    pub(crate) fn catch_up(&mut self, rooms: &mut Rooms, queue_bytes: usize, tally: &mut Tally) -> Next {
        tally.writes += 1;
        self.queue_own();
        let progress = self.outbox.catch_up(&self.handle.tcp, rooms);
        self.half_close_if_due();
        self.finish_write(progress, queue_bytes, tally)
    }

    pub(crate) fn backlog_bytes(&self) -> usize {
        self.outbox.backlog_bytes()
    }

    /// Adds the memory of the backlog.
    pub(crate) fn add_to(&self, footprint: &mut Footprint) {
        self.outbox.add_to(footprint);
    }

    /// As [`Outbox::mark_logs`].
    pub(crate) fn mark_logs(&self, rooms: &mut Rooms) {
        self.outbox.mark_logs(rooms);
    }

    /// Whether the backlog has exceeded `queue_bytes` for too long without shrinking. Call once a second.
    pub(crate) fn stays_behind(&mut self, queue_bytes: usize, stall: Stall) -> bool {
        self.outbox.stays_behind(queue_bytes, stall)
    }

    /// Sends the signal, and ends the wire. The backlog of a client that is not reading is discarded first, since it
    /// would only delay the signal.
    pub(crate) fn close(
        mut self,
        signal: CloseSignal,
        reason: Option<CloseReason>,
        rooms: &mut Rooms,
        tally: &mut Tally,
    ) {
        let reads = !matches!(reason, Some(CloseReason::SlowConsumer | CloseReason::PingTimeout));
        if reads || self.discard_backlog(rooms) {
            self.put_close(signal, reason);
        }
        self.end(rooms, tally);
    }

    /// Ends the wire: writes what the kernel accepts now, discards the rest, and shuts down the write side.
    pub(crate) fn end(mut self, rooms: &mut Rooms, tally: &mut Tally) {
        self.show_offer(&[]);
        self.outbox.finish(&self.handle.tcp, rooms);
        self.count_sent(tally);
        self.handle.probe.take().inspect(|probe| probe.note_cut(0));
        tally.lagging -= i64::from(self.handle.lags.take());
        self.handle.tcp.shut_down_write();
    }

    #[inline]
    fn finish_write(&mut self, progress: Progress, queue_bytes: usize, tally: &mut Tally) -> Next {
        self.count_sent(tally);
        let lagged = self.handle.lags.replace(self.outbox.is_lagging());
        tally.lagging += i64::from(self.lags()) - i64::from(lagged);
        match progress {
            Progress::Broken => Next::Lost,
            Progress::Behind => Next::Behind,
            Progress::Blocked if self.outbox.exceeds_limit(queue_bytes) => Next::Behind,
            Progress::Blocked | Progress::Done => Next::Nothing,
        }
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.handle.ended.set(true);
        self.handle.wake_reader();
    }
}

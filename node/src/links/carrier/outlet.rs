//! Writes an outbox to its stream. The carrier writes what the stream accepts at once, and the link's task the rest.

use std::{
    future::{pending, poll_fn},
    io,
    pin::Pin,
    task::{Context, Poll, Waker, ready},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncWrite as _, WriteHalf},
    sync::Notify,
};
use tokio_util::sync::CancellationToken;

use super::outbox::{Outbox, Phase};
use crate::{
    links::quic::QuicStream,
    runtime::{clock, time::sleep},
    state::Mesh,
    worker::event::Event,
};

/// The sending side of one carried link.
pub(super) struct Outlet {
    state: Mutex<State>,
    /// Wakes [`Outlet::write`].
    has_work: Notify,
    aborted: CancellationToken,
}

#[derive(Default)]
struct State {
    outbox: Outbox,
    stream: Option<WriteHalf<QuicStream>>,
    /// Present while the task has bytes to write: how long it is to hold them first.
    task_delay: Option<Duration>,
    /// The task waits for room in the stream. A write of the carrier would replace its waker.
    is_blocked: bool,
    /// Bytes were written after the peer last sent any.
    awaits_reply: bool,
    /// The worker has received frames of the peer since its last ping.
    owes_ping: bool,
}

impl Outlet {
    pub(super) fn new(bytes_max: usize) -> Outlet {
        let state = State { outbox: Outbox::new(bytes_max), ..State::default() };
        Outlet { state: state.into(), has_work: Notify::new(), aborted: CancellationToken::new() }
    }

    pub(super) fn with_outbox<T>(&self, change: impl FnOnce(&mut Outbox) -> T) -> T {
        change(&mut self.state.lock().outbox)
    }

    /// Writes the bytes that are due, and leaves the others to the task.
    pub(super) fn flush(&self, hold: Duration, now: Instant) {
        let mut state = self.state.lock();
        if state.outbox.phase() == Phase::Overflowed {
            return self.abort();
        }
        if state.is_blocked {
            return;
        }
        let delay = state.outbox.delay(hold, now);
        if delay.is_zero() {
            // After an error the bytes remain, and the task gets that error too.
            let _ = state.poll_write(&mut Context::from_waker(Waker::noop()), now);
        }
        if state.outbox.front().is_some() && state.task_delay.is_none() {
            state.task_delay = Some(delay);
            self.has_work.notify_one();
        }
    }

    /// Writes what [`Outlet::flush`] has left, and the end of the stream. Returns only if the stream fails.
    pub(super) async fn write(&self, stream: WriteHalf<QuicStream>, mesh: &Mesh) -> io::Result<()> {
        self.state.lock().stream = Some(stream);
        loop {
            self.has_work.notified().await;
            let delay = self.state.lock().task_delay.unwrap_or_default();
            if !delay.is_zero() {
                sleep(delay).await;
            }
            if poll_fn(|cx| mesh.transmit(|_| self.state.lock().poll_drain(cx))).await? == Phase::Finishing {
                return pending().await;
            }
        }
    }

    /// Sends the peer whether the worker has missed its ping.
    pub(super) fn report_stall(&self, is_stalled: bool) {
        let mut frame = Vec::new();
        Event::Stalled(is_stalled).encode(&mut frame);
        self.state.lock().outbox.push(frame.into(), false);
        self.has_work.notify_one();
    }

    /// Passes on a ping that shows the peer that the worker has outlived its last frames.
    pub(super) fn note_worker_ping(&self) {
        if std::mem::take(&mut self.state.lock().owes_ping) {
            self.report_stall(false);
        }
    }

    /// Records that the peer has sent bytes.
    pub(super) fn note_received(&self, has_frames_for_worker: bool) {
        let mut state = self.state.lock();
        state.awaits_reply = false;
        state.owes_ping |= has_frames_for_worker;
    }

    /// Whether the peer must send at least a ping.
    pub(super) fn awaits_reply(&self) -> bool {
        let state = self.state.lock();
        state.awaits_reply || state.is_blocked
    }

    /// Ends the stream after the bytes that wait.
    pub(super) fn finish(&self) {
        self.state.lock().outbox.finish();
        self.has_work.notify_one();
    }

    /// Makes the task end the link at once.
    pub(super) fn abort(&self) {
        self.aborted.cancel();
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.aborted.is_cancelled()
    }

    pub(super) async fn aborted(&self) {
        self.aborted.cancelled().await;
    }

    /// Drops the stream, and the bytes that wait.
    pub(super) fn close(&self) {
        self.abort();
        *self.state.lock() = State::default();
    }
}

impl State {
    fn poll_write(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<io::Result<()>> {
        while let (Some(stream), Some(bytes)) = (&mut self.stream, self.outbox.front()) {
            let written = ready!(Pin::new(stream).poll_write(cx, bytes))?;
            self.outbox.advance(written, now);
            self.awaits_reply = true;
        }
        Poll::Ready(Ok(()))
    }

    /// Writes everything, including the end of a stream that is finishing.
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Phase>> {
        self.is_blocked = true;
        ready!(self.poll_write(cx, clock::now()))?;
        if let (Some(stream), Phase::Finishing) = (&mut self.stream, self.outbox.phase()) {
            ready!(Pin::new(stream).poll_shutdown(cx))?;
        } else {
            (self.is_blocked, self.task_delay) = (false, None);
        }
        Poll::Ready(Ok(self.outbox.phase()))
    }
}

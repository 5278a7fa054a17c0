//! One carried link from its dial to its end: passes the peer's frames to the worker, and reports each side's silence to
//! the other.
//!
//! Invariants:
//! - `ENDED` is the link's last frame, and is always sent.
//! - While the peer's frames wait for a slow worker, the silence of its stream does not count.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::BytesMut;
use mesh::NodeId;
use tokio::io::{AsyncReadExt as _, ReadHalf};

use super::{
    outbox::{Outbox, Phase},
    outlet::Outlet,
};
use crate::{
    links::{
        directory::Port,
        liveness::PeerSilence,
        quic::{self, QuicStream},
    },
    logging::log_limit::warn_limited,
    metrics::Evicted,
    runtime::time::sleep,
    shard::context::Context,
    state::Mesh,
    worker::{
        decode::next_frame,
        envelope::{EndCause, PeerFrame},
        event::Event,
        link::Link,
    },
};

const TICK: Duration = Duration::from_millis(250);
/// The worker avoids a peer that has been silent for this long, and tries to reach it over TCP.
const SILENT_AFTER: Duration = Duration::from_millis(1_500);
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long a node that shuts down waits for a peer to confirm the last bytes.
const DRAIN_MAX: Duration = Duration::from_secs(3);
/// How long the peer's last frames may take after it has stopped reading.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(2);
const DROP_REPORT_TICKS: u64 = 8;
/// The peer is not read while more than this waits for the worker.
const WORKER_QUEUE_BYTES_MAX: usize = 4 << 20;
const WORKER_QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(5);
const READ_BYTES: usize = 4 << 10;
const NO_REPLY: &str = "the node does not reply over the mesh: it is paused or gone, or a firewall may block UDP";

type End = (EndCause, String);

pub(super) struct Task {
    context: Arc<Context>,
    home: Arc<Link>,
    link: u32,
    peer: NodeId,
    outlet: Arc<Outlet>,
    /// Whether the peer has sent bytes since the last tick.
    has_received: AtomicBool,
    /// What the worker has last received in `SILENCE`.
    is_silent: AtomicBool,
}

impl Task {
    pub(super) fn new(context: Arc<Context>, home: Arc<Link>, link: u32, peer: NodeId, outlet: Arc<Outlet>) -> Task {
        Task { context, home, link, peer, outlet, has_received: false.into(), is_silent: false.into() }
    }

    pub(super) async fn run(self, mesh: Mesh, port: Port) {
        let (context, link) = (&self.context, self.link);
        let dialled = tokio::select! {
            biased;
            _ = self.home.ended() => return,
            dialled = quic::dial(context, self.peer, port) => dialled,
        };
        let (cause, message) = match dialled {
            Ok((stream, revision)) => {
                self.home.send(Event::Dialled { link, revision });
                self.carry(stream, &mesh).await
            }
            Err(error) => (EndCause::Unreachable, error.to_string()),
        };
        self.report_dropped();
        self.outlet.close();
        tracing::debug!(worker = self.home.hello().id, node = %self.peer, reason = message, "carried link ended");
        self.home.send(Event::Ended { link, cause, message: &message });
    }

    async fn carry(&self, stream: QuicStream, mesh: &Mesh) -> End {
        let (input, output) = tokio::io::split(stream);
        let write = async {
            let result = self.outlet.write(output, mesh).await;
            sleep(FAREWELL_TIMEOUT).await;
            result
        };
        let (cause, message) = tokio::select! {
            biased;
            () = self.outlet.aborted() => self.abort_cause(),
            result = write => end_of(result),
            end = self.watch() => end,
            result = self.read(input) => end_of(result),
        };
        if cause != EndCause::Closed {
            self.context.metrics.worker_carried_links_broken.inc();
            warn_limited!(node = %self.peer, reason = message, "a worker's link over QUIC has ended");
        }
        (cause, message)
    }

    fn abort_cause(&self) -> End {
        if let bytes @ 1.. = self.outlet.with_outbox(|outbox| outbox.evicted_bytes()) {
            self.context.metrics.memory_evicted_bytes.of(Evicted::Backlog).inc_by(bytes as u64);
            (EndCause::Overflow, "the node reads too slowly, and this instance is short of memory".to_owned())
        } else if self.outlet.with_outbox(|outbox| outbox.phase()) == Phase::Overflowed {
            (EndCause::Overflow, "the node reads too slowly: more than maxBufferSize is waiting".to_owned())
        } else if self.is_silent.load(Relaxed) {
            (EndCause::Unreachable, NO_REPLY.to_owned())
        } else {
            (EndCause::Closed, "the worker closed it".to_owned())
        }
    }

    /// Passes the peer's frames on until its stream ends.
    async fn read(&self, mut input: ReadHalf<QuicStream>) -> io::Result<()> {
        let mut buffer = BytesMut::new();
        loop {
            if buffer.is_empty() {
                buffer = BytesMut::new();
            }
            buffer.reserve(READ_BYTES);
            if input.read_buf(&mut buffer).await? == 0 {
                return Ok(());
            }
            self.has_received.store(true, Relaxed);
            self.set_silent(false);
            let mut is_for_worker = false;
            while let Some(frame) = next_frame(&mut buffer).map_err(io::Error::other)? {
                match PeerFrame::of(&frame) {
                    PeerFrame::Ping => {}
                    PeerFrame::Interest { added, removed } => {
                        self.outlet.with_outbox(|outbox| outbox.update_interest(&added, &removed));
                    }
                    PeerFrame::ForWorker => {
                        self.wait_for_worker().await;
                        self.home.send(Event::FromOne { link: self.link, frames: &frame });
                        is_for_worker = true;
                    }
                }
            }
            self.outlet.note_received(is_for_worker);
            // QUIC streams are outside Tokio's budget, so a busy one would keep the shard of this thread from running.
            tokio::task::consume_budget().await;
        }
    }

    async fn wait_for_worker(&self) {
        while self.home.queued_bytes() > WORKER_QUEUE_BYTES_MAX && !self.home.has_ended() {
            self.has_received.store(true, Relaxed);
            sleep(WORKER_QUEUE_POLL_INTERVAL).await;
        }
    }

    /// Returns when the peer has been silent for too long, or keeps this node from shutting down.
    async fn watch(&self) -> End {
        let (context, mut mesh_silence) = (&self.context, PeerSilence::new(self.peer));
        let (mut unanswered, mut draining, mut was_stalled) = (Duration::ZERO, Duration::ZERO, false);
        for tick in 1_u64.. {
            let without_packets = mesh_silence.after_tick(context, TICK).await;
            let is_waiting = !self.has_received.swap(false, Relaxed) && self.outlet.awaits_reply();
            unanswered = if is_waiting { unanswered + TICK } else { Duration::ZERO };
            let silence = unanswered.max(without_packets);
            self.set_silent(silence >= SILENT_AFTER);
            if silence >= SILENCE_MAX {
                return (EndCause::Unreachable, NO_REPLY.to_owned());
            }
            if context.workers.closing().is_cancelled() {
                draining += TICK;
                if draining >= DRAIN_MAX || silence >= SILENT_AFTER {
                    break;
                }
            }
            let is_stalled = self.home.silence().has_missed_ping();
            if std::mem::replace(&mut was_stalled, is_stalled) != is_stalled {
                self.outlet.report_stall(is_stalled);
            }
            if tick % DROP_REPORT_TICKS == 0 {
                self.report_dropped();
            }
        }
        (EndCause::Unreachable, "the node has not confirmed the last broadcasts before this one shuts down".to_owned())
    }

    fn set_silent(&self, silent: bool) {
        if self.is_silent.swap(silent, Relaxed) != silent {
            self.home.send(Event::Silence { link: self.link, silent });
        }
    }

    fn report_dropped(&self) {
        let count = self.outlet.with_outbox(Outbox::take_dropped);
        if count > 0 {
            self.context.metrics.worker_carried_volatile_dropped.inc_by(count.into());
            self.home.send(Event::Dropped { link: self.link, count });
        }
    }
}

fn end_of(result: io::Result<()>) -> End {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotConnected => (EndCause::Unreachable, NO_REPLY.to_owned()),
        Err(error) if error.kind() != io::ErrorKind::ConnectionReset => (EndCause::Unreachable, error.to_string()),
        Ok(()) | Err(_) => (EndCause::Closed, "the node closed it".to_owned()),
    }
}

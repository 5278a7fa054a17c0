//! Which thread receives the packets of the UDP socket.
//!
//! The mesh thread receives while packets are rare. When they are frequent, it lends the socket to the application's
//! threads, each of which has a [`Receiver`]. A frame that its own thread receives needs no second wake-up, and the
//! work of decryption spreads over the cores.
//!
//! Invariants:
//! - The socket is registered with the runtime of at most one thread, the *holder*, so a packet wakes one thread.
//! - The mesh thread takes the socket back after a [`PERIOD`] in which no packet was received. A holder that is
//!   busy, blocked or gone therefore delays a packet by at most two periods.

use std::{
    future::poll_fn,
    io,
    net::UdpSocket,
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{
            AtomicBool, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::io::{Interest, unix::AsyncFd};
use tokio_util::sync::CancellationToken;

use crate::{AsyncTimer, clock, inline, timers::sleep_until};

/// How often the mesh thread checks a socket that it has lent.
const PERIOD: Duration = Duration::from_millis(100);
/// After this many reads within [`BUSY_WINDOW`], the mesh thread lets the application's threads read the UDP socket. At
/// a lower rate, checking periodically that they still read it would cost more wake-ups than it saves. The heartbeats
/// of a few peers stay below this rate.
const BUSY_READS: usize = 20;
const BUSY_WINDOW: Duration = Duration::from_millis(400);
/// The holder ids that belong to no [`Receiver`].
const NOBODY: usize = 0;
const MESH_THREAD: usize = 1;

/// The receiving side of the UDP socket, shared by all threads.
#[derive(Debug)]
pub(crate) struct Reception {
    /// Weak, so that a remaining handle of the mesh does not keep the port in use.
    socket: Weak<UdpSocket>,
    /// The holder's registration. `holder` changes only under this lock.
    registration: Mutex<Option<AsyncFd<Arc<UdpSocket>>>>,
    closed: CancellationToken,
    holder: AtomicUsize,
    next_id: AtomicUsize,
    is_lent: AtomicBool,
    /// Whether the socket may have packets.
    is_readable: AtomicBool,
    /// Wakes QUIC's endpoint task, which reads the socket.
    endpoint: Mutex<Waker>,
    /// The number of successful reads of the UDP socket since the current `PERIOD` or `BUSY_WINDOW` began.
    reads: AtomicUsize,
}

impl Reception {
    pub(crate) fn new(socket: &Arc<UdpSocket>) -> Reception {
        Reception {
            socket: Arc::downgrade(socket),
            closed: CancellationToken::new(),
            registration: Mutex::default(),
            holder: NOBODY.into(),
            next_id: (MESH_THREAD + 1).into(),
            is_lent: false.into(),
            is_readable: false.into(),
            endpoint: Mutex::new(Waker::noop().clone()),
            reads: 0.into(),
        }
    }

    /// For the endpoint task: reads a batch of at most `batch` packets with `read`, or waits until there may be one.
    pub(crate) fn poll_read(
        &self,
        cx: &mut Context<'_>,
        batch: usize,
        mut read: impl FnMut() -> io::Result<usize>,
    ) -> Poll<usize> {
        self.endpoint.lock().clone_from(cx.waker());
        while self.is_readable.swap(false, SeqCst) {
            match read() {
                Ok(count) => {
                    // A short batch has emptied the socket, which saves the call that would block.
                    self.is_readable.fetch_or(count == batch, SeqCst);
                    self.reads.fetch_add(1, Relaxed);
                    return Poll::Ready(count);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // Other errors concern one packet. Returning them would end the endpoint.
                Err(error) => {
                    tracing::trace!(%error, "a packet could not be received");
                    self.is_readable.store(true, SeqCst);
                }
            }
        }
        Poll::Pending
    }

    /// The mesh thread's part, until [`Reception::close`].
    pub(crate) async fn run(self: Arc<Self>, timer: Pin<Box<dyn AsyncTimer>>) {
        self.closed.run_until_cancelled(self.receive_or_lend(timer)).await;
    }

    /// Releases the socket for good.
    pub(crate) fn close(&self) {
        self.closed.cancel();
        self.registration.lock().take();
    }

    async fn receive_or_lend(&self, mut timer: Pin<Box<dyn AsyncTimer>>) {
        loop {
            self.hold(MESH_THREAD);
            self.listen_until_busy().await;
            self.is_lent.store(true, Relaxed);
            loop {
                tokio::select! {
                    () = sleep_until(&mut timer, clock::now() + PERIOD) => {}
                    () = self.listen() => {}
                }
                if self.reads.swap(0, Relaxed) == 0 {
                    break;
                }
            }
            self.is_lent.store(false, Relaxed);
            // Covers a registration that the kernel refuses: the socket is then read once per period.
            self.wake_endpoint();
        }
    }

    /// Receives on the mesh thread until packets are frequent, or the socket is not registered here.
    async fn listen_until_busy(&self) {
        let mut window_end = clock::now();
        while self.holder.load(Relaxed) == MESH_THREAD {
            self.packets(MESH_THREAD).await;
            self.receive();
            let now = clock::now();
            if now >= window_end {
                window_end = now + BUSY_WINDOW;
                self.reads.store(0, Relaxed);
            } else if self.reads.load(Relaxed) >= BUSY_READS {
                return self.reads.store(0, Relaxed);
            }
        }
    }

    /// Receives on the mesh thread for as long as no other thread takes the socket. Never completes.
    async fn listen(&self) {
        loop {
            self.packets(MESH_THREAD).await;
            self.receive();
        }
    }

    /// Registers the socket with the current thread's runtime instead of the previous holder's. Packets that are
    /// already waiting are reported to the new holder.
    fn hold(&self, id: usize) {
        let mut registration = self.registration.lock();
        // Checked under the lock, so that no receiver takes the socket after the mesh thread has taken it back.
        if self.holder.load(Relaxed) == id || (id != MESH_THREAD && !self.is_lent.load(Relaxed)) {
            return;
        }
        *registration = None;
        #[expect(deprecated, reason = "sound for an owned descriptor; the replacement is an unsafe function")]
        let register = |socket| AsyncFd::with_interest(socket, Interest::READABLE).ok();
        *registration = self.socket.upgrade().filter(|_| !self.closed.is_cancelled()).and_then(register);
        self.holder.store(if registration.is_some() { id } else { NOBODY }, Relaxed);
    }

    /// Completes when packets have arrived while `id` is the holder.
    async fn packets(&self, id: usize) {
        poll_fn(|cx| self.poll_packets(id, cx).unwrap_or(Poll::Pending)).await;
    }

    /// Whether packets have arrived since the last `Ready`. `None` unless `id` is the holder.
    fn poll_packets(&self, id: usize, cx: &mut Context<'_>) -> Option<Poll<()>> {
        let is_holder = || self.holder.load(Relaxed) == id;
        let registration = is_holder().then(|| self.registration.lock()).filter(|_| is_holder())?;
        match registration.as_ref()?.poll_read_ready(cx) {
            Poll::Ready(Ok(mut ready)) => ready.clear_ready(),
            // An error means that the runtime has stopped.
            Poll::Ready(Err(_)) | Poll::Pending => return Some(Poll::Pending),
        }
        Some(Poll::Ready(()))
    }

    /// Processes the waiting packets on this thread.
    fn receive(&self) {
        inline::run_woken(inline::RECEIVING, || self.wake_endpoint());
    }

    fn wake_endpoint(&self) {
        self.is_readable.store(true, SeqCst);
        self.endpoint.lock().wake_by_ref();
    }
}

/// Lets a thread with its own Tokio runtime receive packets in place of the mesh thread. The [`Handler`] then gets
/// frames on this thread too.
///
/// [`Handler`]: crate::Handler
#[derive(Debug)]
pub struct Receiver {
    reception: Arc<Reception>,
    id: usize,
    /// Whether the kernel has reported packets that this thread has not read yet.
    has_packets: bool,
}

impl Receiver {
    pub(crate) fn new(reception: Arc<Reception>) -> Receiver {
        Receiver { id: reception.next_id.fetch_add(1, Relaxed), reception, has_packets: false }
    }

    /// Makes the next packets wake this thread, if they are frequent. Call it before the thread sleeps.
    pub fn volunteer(&mut self) {
        if self.reception.is_lent.load(Relaxed) && self.reception.holder.load(Relaxed) != self.id {
            self.reception.hold(self.id);
        }
    }

    /// Completes when packets have arrived for this thread. [`Receiver::receive`] must follow. Cancel safe.
    pub async fn ready(&mut self) {
        if !self.has_packets {
            self.reception.packets(self.id).await;
            self.has_packets = true;
        }
    }

    /// Processes the packets that have arrived for this thread, without waiting. With `assist`, it also reads a socket
    /// that another thread holds, which may be as busy as this one. The work is bounded; the mesh thread does the rest.
    pub fn receive(&mut self, assist: bool) {
        let Receiver { reception, id, has_packets } = self;
        let is_due = std::mem::take(has_packets)
            || match reception.poll_packets(*id, &mut Context::from_waker(Waker::noop())) {
                Some(reported) => reported.is_ready(),
                None => assist && reception.is_lent.load(Relaxed),
            };
        if is_due {
            reception.receive();
        }
    }
}

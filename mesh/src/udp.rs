//! The UDP socket under the QUIC endpoint.
//!
//! Linux reports a UDP socket as writable after every packet that it sends. quinn's own socket always listens for
//! that, so each packet that another thread sends would wake the mesh thread. This one listens only while it is full.
//! The `reception` module listens for incoming packets.

use std::{
    fmt,
    io::{self, IoSliceMut},
    net::{SocketAddr, UdpSocket},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use quinn::{
    AsyncUdpSocket, UdpPoller,
    udp::{RecvMeta, Transmit, UdpSocketState},
};
use tokio::runtime::Handle;

use crate::{Timers, clock, reception::Reception};

/// How long a sender waits at a full socket if it has no file descriptor for listening.
const FULL_PAUSE: Duration = Duration::from_millis(1);

/// A non-blocking UDP socket.
#[derive(Debug)]
pub(crate) struct Socket {
    io: Arc<UdpSocket>,
    reception: Arc<Reception>,
    state: UdpSocketState,
    /// Whether the last send would have blocked.
    is_full: AtomicBool,
    runtime: Handle,
}

impl Socket {
    /// Wraps `socket`, and starts its [`Reception`] on `runtime`.
    pub(crate) fn new(socket: UdpSocket, runtime: &Handle, timers: &dyn Timers) -> io::Result<Socket> {
        let (state, io) = (UdpSocketState::new((&socket).into())?, Arc::new(socket));
        let reception = Arc::new(Reception::new(&io));
        runtime.spawn(reception.clone().run(timers.new_timer(clock::now())));
        Ok(Socket { io, reception, state, is_full: AtomicBool::new(false), runtime: runtime.clone() })
    }

    pub(crate) fn reception(&self) -> Arc<Reception> {
        self.reception.clone()
    }

    /// Completes when a send may succeed. It listens on a duplicate of the socket, which ends with the wait.
    fn writable(&self) -> Wait {
        let _entered = self.runtime.enter();
        match self.io.try_clone().and_then(tokio::net::UdpSocket::from_std) {
            // An error means that the runtime has stopped.
            Ok(duplicate) => Box::pin(async move { drop(duplicate.writable().await) }),
            Err(_) => Box::pin(tokio::time::sleep(FULL_PAUSE)),
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.reception.close();
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Sender { socket: self, wait: None })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let sent = self.state.send((&*self.io).into(), transmit);
        self.is_full.store(sent.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock), Relaxed);
        sent
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.reception.poll_read(cx, buffers.len(), || self.state.recv((&*self.io).into(), buffers, meta)).map(Ok)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

type Wait = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// One connection's wait for space in the socket.
struct Sender {
    socket: Arc<Socket>,
    wait: Option<Wait>,
}

impl UdpPoller for Sender {
    fn poll_writable(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Sender { socket, wait } = &mut *self;
        if socket.is_full.load(Relaxed) {
            ready!(wait.get_or_insert_with(|| socket.writable()).as_mut().poll(cx));
        }
        *wait = None;
        Poll::Ready(Ok(()))
    }
}

impl fmt::Debug for Sender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sender").field("waits", &self.wait.is_some()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, task::Waker};

    use super::*;

    fn bound() -> Arc<Socket> {
        Arc::new(Socket::new(UdpSocket::bind("127.0.0.1:0").unwrap(), &Handle::current(), &Handle::current()).unwrap())
    }

    fn send(from: &Socket, to: &Socket, contents: &[u8]) {
        let destination = to.local_addr().unwrap();
        from.try_send(&Transmit { destination, ecn: None, contents, segment_size: None, src_ip: None }).unwrap();
    }

    #[tokio::test]
    async fn packets_beyond_a_batch_are_received_without_a_further_one() {
        let (from, to) = (bound(), bound());
        for burst in [1, 5, 2] {
            (0..burst).for_each(|number| send(&from, &to, &[number]));
            let mut received = Vec::new();
            while received.len() < usize::from(burst) {
                let (mut bytes, mut meta) = ([[0; 8]; 2], [RecvMeta::default(); 2]);
                let mut buffers = bytes.each_mut().map(|buffer| IoSliceMut::new(buffer));
                let count = poll_fn(|cx| to.poll_recv(cx, &mut buffers, &mut meta)).await.unwrap();
                received.extend(bytes[..count].iter().map(|packet| packet[0]));
            }
            assert_eq!(received, Vec::from_iter(0..burst));
        }
    }

    #[tokio::test]
    async fn a_sender_waits_only_after_the_socket_was_full() {
        let socket = bound();
        let mut sender = socket.clone().create_io_poller();
        let mut is_ready = || sender.as_mut().poll_writable(&mut Context::from_waker(Waker::noop())).is_ready();
        assert!(is_ready());
        // Loopback never fills a send buffer.
        socket.is_full.store(true, Relaxed);
        assert!(!is_ready());
        poll_fn(|cx| sender.as_mut().poll_writable(cx)).await.unwrap();
    }
}

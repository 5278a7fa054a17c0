//! The UDP socket under the QUIC endpoint.
//!
//! Linux reports a UDP socket as writable after every packet that it sends. quinn's own socket always listens for
//! that, so each packet that another thread sends would wake the mesh thread. This one listens only while it is full.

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
use tokio::{
    io::{Interest, unix::AsyncFd},
    runtime::Handle,
};

/// How long a sender waits at a full socket if it has no file descriptor for listening.
const FULL_PAUSE: Duration = Duration::from_millis(1);

/// A non-blocking UDP socket that is registered for reading only.
#[derive(Debug)]
pub(crate) struct Socket {
    io: AsyncFd<UdpSocket>,
    state: UdpSocketState,
    /// Whether the last send would have blocked.
    is_full: AtomicBool,
    runtime: Handle,
}

impl Socket {
    /// Registers `socket` with `runtime`.
    pub(crate) fn new(socket: UdpSocket, runtime: &Handle) -> io::Result<Socket> {
        let (state, _entered) = (UdpSocketState::new((&socket).into())?, runtime.enter());
        #[expect(deprecated, reason = "sound for an owned descriptor; the replacement is an unsafe function")]
        let io = AsyncFd::with_interest(socket, Interest::READABLE)?;
        Ok(Socket { io, state, is_full: AtomicBool::new(false), runtime: runtime.clone() })
    }

    /// Completes when a send may succeed. It listens on a duplicate of the socket, which ends with the wait.
    fn writable(&self) -> Wait {
        let _entered = self.runtime.enter();
        match self.io.get_ref().try_clone().and_then(tokio::net::UdpSocket::from_std) {
            // An error means that the runtime has stopped.
            Ok(duplicate) => Box::pin(async move { drop(duplicate.writable().await) }),
            Err(_) => Box::pin(tokio::time::sleep(FULL_PAUSE)),
        }
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Sender { socket: self, wait: None })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let sent = self.state.send(self.io.get_ref().into(), transmit);
        self.is_full.store(sent.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock), Relaxed);
        sent
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut guard = ready!(self.io.poll_read_ready(cx))?;
            match self.state.recv(self.io.get_ref().into(), buffers, meta) {
                Ok(count) => {
                    // A short batch has emptied the socket, which saves the call that would block.
                    if count < buffers.len() {
                        guard.clear_ready();
                    }
                    return Poll::Ready(Ok(count));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => guard.clear_ready(),
                // Other errors concern one packet. Returning them would end the endpoint.
                Err(error) => tracing::trace!(%error, "a packet could not be received"),
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.get_ref().local_addr()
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
        Arc::new(Socket::new(UdpSocket::bind("127.0.0.1:0").unwrap(), &Handle::current()).unwrap())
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

//! The TCP connection under a client's WebSocket, with or without TLS, behind one non-blocking interface.
//!
//! Invariants:
//! - Bytes count as written only when the kernel has all of their ciphertext. Buffered ciphertext means that the socket
//!   is blocked.
//! - After a partial write, the caller must pass the unwritten bytes first in its next write. Those that are already
//!   encrypted are skipped then.
//! - Internal buffers are bounded: 64 KiB of outgoing ciphertext and one incoming record.
//! - For a plain socket, the only overhead is one null pointer check.

use std::{
    cell::RefCell,
    hint::black_box,
    io::{self, IoSlice, Read, Write},
    net::{Shutdown, TcpStream},
    os::fd::{AsFd, OwnedFd},
};

use mio::Registry;
use socket2::SockRef;
use tokio::net::UnixStream;
use tokio_rustls::rustls::ServerConnection;

use super::raw_socket::{ReaderWaker, Socket};
use crate::platform;

/// The kernel starts no further segment for a client once this many bytes are unsent. By default it buffers megabytes
/// for each client that does not read, invisible to limits and metrics. Bytes in flight do not count, so a high-latency
/// link stays full.
const UNSENT_BYTES: u32 = 16 * 1024;

/// Limits the unsent bytes that the kernel buffers (`TCP_NOTSENT_LOWAT`). The socket still works if this fails.
pub(crate) fn limit_unsent(socket: &impl AsFd) {
    let _ = platform::set_unsent_limit(socket, UNSENT_BYTES);
}

/// A client's non-blocking TCP connection, with optional TLS. It can move between threads until it is registered.
#[derive(Debug)]
pub(crate) struct Tcp {
    socket: Socket,
    tls: Option<Box<RefCell<Tls>>>,
}

impl Tcp {
    pub(crate) fn plain(socket: TcpStream) -> Tcp {
        Tcp { socket: Socket::Kernel(socket), tls: None }
    }

    #[cfg(test)]
    pub(crate) fn in_memory(stream: std::sync::Arc<dyn super::raw_socket::Stream>) -> Tcp {
        Tcp { socket: Socket::Memory(stream), tls: None }
    }

    /// Creates an in-process connection. The first end is for the session, the second for the task that relays its
    /// bytes.
    ///
    /// # Errors
    /// No file descriptors are available.
    pub(crate) fn pair() -> io::Result<(Tcp, UnixStream)> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        theirs.set_nonblocking(true)?;
        // A Unix socket can stand in for TCP here, because it is only read, written, polled and shut down.
        Ok((Tcp::plain(OwnedFd::from(ours).into()), UnixStream::from_std(theirs)?))
    }

    /// Wraps a TLS connection whose handshake is complete.
    pub(crate) fn tls(socket: TcpStream, connection: ServerConnection) -> Tcp {
        let tls = Tls { connection, encrypted: 0, has_emptied_socket: false };
        Tcp { socket: Socket::Kernel(socket), tls: Some(Box::new(RefCell::new(tls))) }
    }

    /// Prefetches the fields that a write reads into the CPU cache.
    pub(crate) fn warm(&self) {
        self.socket.warm();
        black_box(self.tls.is_some());
    }

    /// Writes as many bytes as the kernel accepts without blocking.
    ///
    /// # Errors
    /// `WouldBlock` if it accepts none. Any other error is fatal for the connection.
    #[inline(always)]
    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match &self.tls {
            None => self.socket.write(bytes),
            Some(tls) => tls.borrow_mut().write(&self.socket, bytes),
        }
    }

    /// The number of unwritten bytes that are already encrypted. They will be sent regardless of what the next write
    /// passes.
    pub(crate) fn encrypted_ahead(&self) -> usize {
        self.tls.as_ref().map_or(0, |tls| tls.borrow().encrypted)
    }

    /// Undoes [`limit_unsent`] for the final write before closing, which is not retried.
    pub(crate) fn allow_unsent(&self) {
        let _ = platform::set_unsent_limit(self.socket.kernel(), i32::MAX.unsigned_abs());
    }

    /// Reads the available bytes. Returns 0 at the end of the stream.
    ///
    /// # Errors
    /// `WouldBlock` if no bytes are available. Any other error is fatal for the connection.
    pub(crate) fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match &self.tls {
            None => self.socket.read(buffer),
            Some(tls) => tls.borrow_mut().read(&self.socket, buffer),
        }
    }

    /// Whether more TLS input waits, which may be its end. A TLS read stops at the end of a record, however large the
    /// buffer is.
    pub(crate) fn has_tls_input(&self) -> bool {
        let in_kernel = || rustix::io::ioctl_fionread(self.socket.kernel()).is_ok_and(|bytes| bytes > 0);
        let has_input = |tls: &Tls| !tls.connection.wants_read() || (!tls.has_emptied_socket && in_kernel());
        self.tls.as_ref().is_some_and(|tls| has_input(&tls.borrow()))
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Has `registry` report the socket under the waker's token whenever it becomes readable or writable. Input that
    /// TLS has already decrypted is not reported.
    ///
    /// # Errors
    /// The kernel refused the registration.
    pub(crate) fn register(&self, registry: &Registry, waker: &ReaderWaker) -> io::Result<()> {
        self.socket.register(registry, waker)
    }

    /// Shuts down the write half, after sending `close_notify` if TLS is used.
    pub(crate) fn shut_down_write(&self) {
        if let Some(tls) = &self.tls {
            tls.borrow_mut().send_close_notify(&self.socket);
        }
        let _ = self.socket.kernel().shutdown(Shutdown::Write);
    }
}

/// The TLS state of a connection.
#[derive(Debug)]
struct Tls {
    connection: ServerConnection,
    /// The number of bytes at the start of the next write that are already encrypted and buffered.
    encrypted: usize,
    /// The last read from the socket did not fill its buffer.
    has_emptied_socket: bool,
}

impl Tls {
    fn write(&mut self, socket: &Socket, bytes: &[u8]) -> io::Result<usize> {
        let (mut written, mut encrypted) = (0, self.encrypted);
        loop {
            if !self.flush_ciphertext(socket)? {
                self.encrypted = encrypted - written;
                return if written == 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(written) };
            }
            written = encrypted;
            if written >= bytes.len() {
                self.encrypted = written - bytes.len();
                return Ok(bytes.len());
            }
            let taken = self.connection.writer().write(&bytes[encrypted..])?;
            if taken == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            encrypted += taken;
        }
    }

    /// Writes buffered ciphertext to the socket. Returns whether all of it was written.
    fn flush_ciphertext(&mut self, socket: &Socket) -> io::Result<bool> {
        while self.connection.wants_write() {
            match self.connection.write_tls(&mut Output(socket)) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    fn read(&mut self, socket: &Socket, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.connection.reader().read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // EOF without `close_notify`. The WebSocket closing handshake detects truncation.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(0),
                read => return read,
            }
            self.connection.read_tls(&mut Input { socket, is_emptied: &mut self.has_emptied_socket })?;
            let state = self.connection.process_new_packets();
            // Flush what TLS itself sends, such as an alert. If the socket is full, it is sent before the next write.
            let pushed = self.flush_ciphertext(socket);
            state.map_err(io::Error::other)?;
            pushed?;
        }
    }

    fn send_close_notify(&mut self, socket: &Socket) {
        self.connection.send_close_notify();
        // Best effort: the connection is closing, so a failure has no consequence.
        let _ = self.flush_ciphertext(socket);
    }
}

/// A socket as rustls reads it.
struct Input<'a> {
    socket: &'a Socket,
    is_emptied: &'a mut bool,
}

impl Read for Input<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.socket.read(buffer).inspect(|read| *self.is_emptied = *read < buffer.len())
    }
}

/// A socket as rustls writes it.
struct Output<'a>(&'a Socket);

impl Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn write_vectored(&mut self, bytes: &[IoSlice<'_>]) -> io::Result<usize> {
        match bytes {
            [record] => self.0.write(record),
            records => SockRef::from(self.0.kernel()).send_vectored(records),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    use rustls::{ClientConfig, RootCertStore, ServerConfig};
    use rustls_pki_types::{PrivateKeyDer, ServerName};
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };
    use tokio_rustls::{TlsAcceptor, TlsConnector, client};

    use super::*;
    use crate::files::tls_pair;

    pub(crate) async fn readable(tcp: &Tcp) {
        ready(tcp, PollFlags::IN).await;
    }

    pub(crate) async fn writable(tcp: &Tcp) {
        ready(tcp, PollFlags::OUT).await;
    }

    async fn ready(tcp: &Tcp, flags: PollFlags) {
        while poll(&mut [PollFd::new(tcp.socket.kernel(), flags)], Some(&Timespec::default())).unwrap() == 0 {
            tokio::task::yield_now().await;
        }
    }

    /// Sets up TLS between two sockets, with `near` as the server and `far` as a client that trusts it.
    pub(crate) async fn encrypted(near: TcpStream, far: TcpStream) -> (Tcp, client::TlsStream<TcpStream>) {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
        let provider = Arc::new(tls_pair::provider());
        let server =
            ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions().unwrap();
        let server = server.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(made.cert.der().clone()).unwrap();
        let client = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let client = client.with_root_certificates(roots).with_no_client_auth();
        let (acceptor, connector) = (TlsAcceptor::from(Arc::new(server)), TlsConnector::from(Arc::new(client)));
        let name = ServerName::try_from("localhost").unwrap();
        let (near, far) = tokio::join!(acceptor.accept(near), connector.connect(name, far));
        let (socket, connection) = near.unwrap().into_inner();
        (Tcp::tls(socket.into_std().unwrap(), connection), far.unwrap())
    }

    async fn pair() -> (Tcp, client::TlsStream<TcpStream>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let far = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (near, _) = listener.accept().await.unwrap();
        SockRef::from(&near).set_send_buffer_size(8 * 1024).unwrap();
        encrypted(near, far).await
    }

    async fn read(tcp: &Tcp, buffer: &mut [u8]) -> usize {
        loop {
            match tcp.try_read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => readable(tcp).await,
                read => return read.unwrap(),
            }
        }
    }

    #[tokio::test]
    async fn one_record_can_be_read_in_parts_without_waiting_for_the_next() {
        let (near, mut far) = pair().await;
        far.write_all(b"abcdef").await.unwrap();
        let mut buffer = [0; 2];
        for piece in [b"ab", b"cd", b"ef"] {
            assert_eq!(read(&near, &mut buffer).await, 2);
            assert_eq!(&buffer, piece);
        }
        far.shutdown().await.unwrap();
        assert_eq!(read(&near, &mut buffer).await, 0);
    }

    #[tokio::test]
    async fn the_end_of_tls_is_seen_when_it_arrives_with_data() {
        let (near, mut far) = pair().await;
        let connection = &mut far.get_mut().1;
        connection.writer().write_all(b"last").unwrap();
        connection.send_close_notify();
        far.flush().await.unwrap();
        assert_eq!(read(&near, &mut [0; 64]).await, 4);
        assert!(near.has_tls_input());
        assert_eq!(read(&near, &mut [0; 64]).await, 0);
    }

    #[tokio::test]
    async fn a_flood_of_small_records_is_seen_although_no_read_is_full() {
        let (near, mut far) = pair().await;
        far.get_ref().0.set_nodelay(true).unwrap();
        for _ in 0..20 {
            far.write_all(&[7; 1_000]).await.unwrap();
        }
        let mut buffer = [0; 16 * 1024];
        let mut got = read(&near, &mut buffer).await;
        assert!(got < buffer.len() && near.has_tls_input(), "{got}");
        while got < 20_000 {
            got += read(&near, &mut buffer).await;
        }
        assert!(!near.has_tls_input());
    }

    #[tokio::test]
    async fn bytes_count_as_written_when_the_kernel_has_them_and_never_before() {
        let (near, mut far) = pair().await;
        let sent: Vec<u8> = (0..4_000_000u32).map(|n| n.to_le_bytes()[n as usize % 3]).collect();
        let mut at = 0;
        while let Ok(written) = near.try_write(&sent[at..]) {
            at += written;
        }
        assert!(at < sent.len(), "the kernel accepted all bytes, so no partial write was tested");
        let write = async {
            while at < sent.len() {
                writable(&near).await;
                // Retry with a different length: bytes that are already encrypted must still be skipped.
                let until = sent.len().min(at + 70_000);
                at += near.try_write(&sent[at..until]).unwrap_or(0);
            }
            near.shut_down_write();
        };
        let read = async {
            let mut got = Vec::new();
            far.read_to_end(&mut got).await.unwrap();
            got
        };
        let (got, ()) = tokio::join!(read, write);
        assert!(got == sent, "bytes were lost, repeated or reordered");
    }
}

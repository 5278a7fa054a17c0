//! The operating system socket of a client connection. Tests can substitute an in-memory stream, which scales to a
//! million clients.
//!
//! Invariant: outside tests, this is only a wrapper of tokio's `TcpStream`.

use std::{
    hint::black_box,
    io,
    os::fd::AsRawFd,
    task::{Context, Poll},
};

use rustix::io::Errno;
use tokio::net::TcpStream;

use crate::platform;

/// A client's socket: a TCP stream, or in tests an in-memory stream.
#[derive(Debug)]
pub(super) enum Socket {
    Kernel(TcpStream),
    #[cfg(test)]
    Memory(std::sync::Arc<dyn Stream>),
}

/// An in-memory client that accepts every write and is never disconnected.
#[cfg(test)]
pub(crate) trait Stream: std::fmt::Debug + Send + Sync {
    fn write(&self, bytes: &[u8]);
    fn read(&self, buffer: &mut [u8]) -> io::Result<usize>;
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<()>;
}

impl Socket {
    /// Returns the TCP stream, for operations that in-memory streams do not support.
    pub(super) fn kernel(&self) -> &TcpStream {
        match self {
            Socket::Kernel(socket) => socket,
            #[cfg(test)]
            Socket::Memory(stream) => panic!("{stream:?} is not a TCP socket"),
        }
    }

    /// Deregisters the socket from this thread's runtime.
    pub(super) fn into_std(self) -> io::Result<std::net::TcpStream> {
        match self {
            Socket::Kernel(socket) => socket.into_std(),
            #[cfg(test)]
            Socket::Memory(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Prefetches the fields that a write reads into the CPU cache.
    pub(super) fn warm(&self) {
        match self {
            Socket::Kernel(socket) => _ = black_box(socket.as_raw_fd()),
            #[cfg(test)]
            Socket::Memory(_) => {}
        }
    }

    /// Writes without blocking. Calls `send` directly, because checking tokio's readiness state would touch more memory
    /// for each of thousands of members. A full socket is retried through tokio, which must see `WouldBlock` before a
    /// task can wait for writability.
    #[inline(always)]
    pub(super) fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Kernel(socket) => match platform::send(socket, bytes) {
                Err(Errno::AGAIN) => socket.try_write(bytes),
                sent => Ok(sent?),
            },
            #[cfg(test)]
            Socket::Memory(stream) => {
                stream.write(bytes);
                Ok(bytes.len())
            }
        }
    }

    pub(super) fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Kernel(socket) => socket.try_read(buffer),
            #[cfg(test)]
            Socket::Memory(stream) => stream.read(buffer),
        }
    }

    pub(super) fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Socket::Kernel(socket) => socket.poll_read_ready(cx),
            #[cfg(test)]
            Socket::Memory(stream) => stream.poll_read_ready(cx).map(Ok),
        }
    }
}

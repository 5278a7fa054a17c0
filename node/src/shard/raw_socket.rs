//! The kernel's end of a client's connection; in tests it may be a byte stream in memory, of which there can be a million.
//!
//! Invariant: outside of tests this is the runtime's socket and nothing more.

use std::{
    hint::black_box,
    io,
    os::fd::AsRawFd,
    task::{Context, Poll},
};

use rustix::{io::Errno, net::SendFlags};
use tokio::net::TcpStream;

/// See the module.
#[derive(Debug)]
pub(super) enum Socket {
    Kernel(TcpStream),
    #[cfg(test)]
    Memory(std::sync::Arc<dyn Stream>),
}

/// A client in memory that takes all it is given, and is never hung up on.
#[cfg(test)]
pub(crate) trait Stream: std::fmt::Debug + Send + Sync {
    fn write(&self, bytes: &[u8]);
    fn read(&self, buffer: &mut [u8]) -> io::Result<usize>;
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<()>;
}

impl Socket {
    /// For everything that only the kernel does.
    pub(super) fn kernel(&self) -> &TcpStream {
        match self {
            Socket::Kernel(socket) => socket,
            #[cfg(test)]
            Socket::Memory(stream) => panic!("{stream:?} is no socket"),
        }
    }

    /// Takes it off this thread's runtime.
    pub(super) fn into_std(self) -> io::Result<std::net::TcpStream> {
        match self {
            Socket::Kernel(socket) => socket.into_std(),
            #[cfg(test)]
            Socket::Memory(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Brings what a write reads into the processor's cache.
    pub(super) fn warm(&self) {
        match self {
            Socket::Kernel(socket) => _ = black_box(socket.as_raw_fd()),
            #[cfg(test)]
            Socket::Memory(_) => {}
        }
    }

    /// Asks the kernel itself: the runtime's record of what a socket takes is another piece of memory for each of thousands of
    /// members. It learns that the socket is full, or nobody could wait for it.
    #[inline(always)]
    pub(super) fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Kernel(socket) => match rustix::net::send(socket, bytes, SendFlags::NOSIGNAL) {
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

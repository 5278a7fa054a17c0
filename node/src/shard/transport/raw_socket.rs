//! The operating system socket of a client connection. Tests can substitute an in-memory stream, which scales to a
//! million clients.
//!
//! Invariant: outside tests, this is only a wrapper of a non-blocking `TcpStream`.

use std::{
    hint::black_box,
    io::{self, Read as _},
    net::TcpStream,
    os::fd::AsRawFd,
};

use mio::{Interest, Registry, Token, unix::SourceFd};
use tokio::sync::mpsc::UnboundedSender;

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
    /// Receives the waker to call when the client has sent more.
    fn register(&self, waker: ReaderWaker);
}

/// Schedules one socket for reading, without an event from the kernel.
#[derive(Clone, Debug)]
pub(crate) struct ReaderWaker {
    token: Token,
    woken: UnboundedSender<Token>,
}

impl ReaderWaker {
    pub(crate) fn new(token: Token, woken: UnboundedSender<Token>) -> ReaderWaker {
        ReaderWaker { token, woken }
    }

    pub(crate) fn wake(&self) {
        // The send fails only if the shard has stopped reading.
        let _ = self.woken.send(self.token);
    }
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

    /// Has `registry` report the socket under the waker's token whenever it becomes readable or writable. Closing the
    /// socket ends that.
    pub(super) fn register(&self, registry: &Registry, waker: &ReaderWaker) -> io::Result<()> {
        match self {
            Socket::Kernel(socket) => registry.register(
                &mut SourceFd(&socket.as_raw_fd()),
                waker.token,
                Interest::READABLE | Interest::WRITABLE,
            ),
            #[cfg(test)]
            Socket::Memory(stream) => {
                stream.register(waker.clone());
                Ok(())
            }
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

    #[inline(always)]
    pub(super) fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Kernel(socket) => Ok(platform::send(socket, bytes)?),
            #[cfg(test)]
            Socket::Memory(stream) => {
                stream.write(bytes);
                Ok(bytes.len())
            }
        }
    }

    pub(super) fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Kernel(socket) => { socket }.read(buffer),
            #[cfg(test)]
            Socket::Memory(stream) => stream.read(buffer),
        }
    }
}

//! Streams: long-lived, bidirectional byte streams between two nodes, for a few senders of much data.
//!
//! A pipe has a small window, because a link has thousands of pipes. A stream has the whole window of a QUIC stream.
//!
//! Invariants:
//! - The windows of a link grow with its streams, so a stalled stream takes no room from lanes, requests or pipes.
//! - A stream that is dropped before its shutdown is reset, and its unsent bytes are discarded.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use quinn::{Connection, RecvStream, SendStream, VarInt};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{OwnedSemaphorePermit, Semaphore},
};

use crate::{
    MAX_HEAD, PipeError,
    inline::DeferredWaker,
    priority,
    windows::{STREAMS, Windows},
    wire::header::{Kind, frame},
};

/// Counts the streams of one link.
#[derive(Debug)]
pub(crate) struct Streams {
    opened: Arc<Semaphore>,
    accepted: Arc<Semaphore>,
}

impl Default for Streams {
    fn default() -> Streams {
        let permits = || Arc::new(Semaphore::new(STREAMS));
        Streams { opened: permits(), accepted: permits() }
    }
}

impl Streams {
    pub(crate) async fn open(
        &self,
        connection: &Connection,
        windows: &Windows,
        head: &[u8],
    ) -> Result<Stream, PipeError> {
        if head.len() > MAX_HEAD {
            return Err(PipeError::TooLarge);
        }
        let permit = self.opened.clone().try_acquire_owned().map_err(|_| PipeError::Full)?;
        let halves = connection.open_bi().await.map_err(|_| PipeError::Lost)?;
        let mut stream = self.add(connection, windows, halves, permit);
        stream.send.write_chunk(frame(Kind::Stream, head)).await.map_err(|_| PipeError::Lost)?;
        Ok(stream)
    }

    /// Takes a stream that the peer has opened, unless the peer has too many.
    pub(crate) fn accept(
        &self,
        connection: &Connection,
        windows: &Windows,
        halves: (SendStream, RecvStream),
    ) -> Option<Stream> {
        Some(self.add(connection, windows, halves, self.accepted.clone().try_acquire_owned().ok()?))
    }

    fn add(
        &self,
        connection: &Connection,
        windows: &Windows,
        halves: (SendStream, RecvStream),
        permit: OwnedSemaphorePermit,
    ) -> Stream {
        windows.reserve_for_streams(2 * STREAMS - self.opened.available_permits() - self.accepted.available_permits());
        let (send, recv) = halves;
        // This fails only on a closed stream, which the next write reports.
        let _ = send.set_priority(priority::BULK);
        let (reader, remote) = (DeferredWaker::new(), connection.remote_address());
        Stream { send, recv, reader, remote, is_shut_down: false, _permit: permit }
    }
}

/// A flow-controlled, bidirectional byte stream to another node, usable from any thread.
///
/// An error has the kind [`io::ErrorKind::NotConnected`] if the link was lost, and [`io::ErrorKind::ConnectionReset`]
/// if the peer has dropped the stream.
#[derive(Debug)]
pub struct Stream {
    send: SendStream,
    recv: RecvStream,
    reader: DeferredWaker,
    remote: SocketAddr,
    is_shut_down: bool,
    _permit: OwnedSemaphorePermit,
}

impl Stream {
    /// The address of the peer's mesh port.
    pub fn remote(&self) -> SocketAddr {
        self.remote
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let waker = self.reader.wrap(cx.waker());
        AsyncRead::poll_read(Pin::new(&mut self.recv), &mut Context::from_waker(&waker), buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        AsyncWrite::poll_write(Pin::new(&mut self.send), cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_shut_down = true;
        Pin::new(&mut self.send).poll_shutdown(cx)
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if !self.is_shut_down {
            // This fails only if the stream is already closed.
            let _ = self.send.reset(VarInt::from_u32(0));
        }
    }
}

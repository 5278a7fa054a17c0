//! The QUIC streams of unit tests. Bytes reach the other end only when the simulation delivers them.
//!
//! Invariant: a stream ends as a [`mesh::Stream`] does. One that is dropped before its shutdown loses its unsent bytes.

use std::{
    io::{self, ErrorKind},
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most bytes that are written and not read. It is small, so that writers often have to wait.
const WINDOW: usize = 1 << 10;

/// One direction of a stream.
#[derive(Default)]
struct Flow {
    unsent: BytesMut,
    arrived: BytesMut,
    is_shut_down: bool,
    /// The end that writes to this flow has been dropped.
    is_dropped: bool,
    /// What the reader gets after the bytes that have arrived.
    end: Option<Result<(), ErrorKind>>,
    write_error: Option<ErrorKind>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Flow {
    fn deliver(&mut self, is_reader_dropped: bool) {
        if self.is_dropped && !self.is_shut_down {
            return self.fail(ErrorKind::ConnectionReset);
        }
        self.arrived.extend_from_slice(&self.unsent.split());
        self.end = self.is_shut_down.then_some(Ok(()));
        self.write_error = is_reader_dropped.then_some(ErrorKind::ConnectionReset);
        self.wake();
    }

    fn fail(&mut self, error: ErrorKind) {
        self.end.get_or_insert(Err(error));
        self.write_error = Some(error);
        self.wake();
    }

    fn wake(&mut self) {
        let reader = self.reader.take_if(|_| !self.arrived.is_empty() || self.end.is_some());
        reader.into_iter().chain(self.writer.take()).for_each(Waker::wake);
    }
}

/// The flow from the node that has opened the stream, and the flow to it.
type Flows = Arc<Mutex<[Flow; 2]>>;

/// The network between the two ends of a stream. When it is dropped, both have lost their link.
#[derive(Default)]
pub(crate) struct Transit(Flows);

impl Transit {
    pub(super) fn opening_end(&self) -> Stream {
        Stream { flows: self.0.clone(), side: 0, remote: None }
    }

    pub(crate) fn accepting_end(&self, opener: SocketAddr) -> Stream {
        Stream { flows: self.0.clone(), side: 1, remote: Some(opener) }
    }

    /// Delivers what both ends have written.
    pub(crate) fn deliver(&self) {
        let [forth, back] = &mut *self.0.lock().unwrap();
        forth.deliver(back.is_dropped);
        back.deliver(forth.is_dropped);
    }

    /// Delivers the first half of the bytes in flight, and breaks the stream.
    pub(crate) fn sever(self) {
        for flow in self.0.lock().unwrap().iter_mut() {
            flow.arrived.extend_from_slice(&flow.unsent[..flow.unsent.len() / 2]);
        }
    }

    /// The bytes that the opening node has discarded by resetting the stream.
    pub(crate) fn discarded_bytes(&self) -> usize {
        let [forth, _] = &*self.0.lock().unwrap();
        if forth.is_dropped && !forth.is_shut_down { forth.unsent.len() } else { 0 }
    }
}

impl Drop for Transit {
    fn drop(&mut self) {
        self.0.lock().unwrap().iter_mut().for_each(|flow| flow.fail(ErrorKind::NotConnected));
    }
}

/// One end of a stream, with the methods of [`mesh::Stream`].
pub(crate) struct Stream {
    flows: Flows,
    /// The index of the flow to which it writes.
    side: usize,
    remote: Option<SocketAddr>,
}

impl Stream {
    pub(crate) fn remote(&self) -> SocketAddr {
        self.remote.expect("only the accepting end has a simulated address")
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let flow = &mut self.flows.lock().unwrap()[1 - self.side];
        if flow.arrived.is_empty() {
            flow.reader = Some(cx.waker().clone());
            return flow.end.map_or(Poll::Pending, |end| Poll::Ready(end.map_err(io::Error::from)));
        }
        buffer.put_slice(&flow.arrived.split_to(flow.arrived.len().min(buffer.remaining())));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let flow = &mut self.flows.lock().unwrap()[self.side];
        if let Some(error) = flow.write_error.or(flow.is_shut_down.then_some(ErrorKind::NotConnected)) {
            return Poll::Ready(Err(error.into()));
        }
        let room = WINDOW - flow.unsent.len() - flow.arrived.len();
        if room == 0 {
            flow.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let written = room.min(bytes.len());
        flow.unsent.extend_from_slice(&bytes[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.flows.lock().unwrap()[self.side].is_shut_down = true;
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.flows.lock().unwrap()[self.side].is_dropped = true;
    }
}

/// Lets the handler of a real mesh compile.
impl From<mesh::Stream> for Stream {
    fn from(_: mesh::Stream) -> Stream {
        panic!("unit tests accept no real stream")
    }
}

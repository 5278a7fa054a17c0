//! The connection of a link after its handshake.

use std::{io, net::SocketAddr, os::fd::AsFd};

use bytes::Bytes;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use mesh::NodeId;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    runtime::Handle,
};
use tokio_rustls::server::TlsStream;

use crate::net::dual_stack::canonical;

/// A byte stream. It must be flushed, because TLS buffers its output.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {
    /// The socket beneath the stream, if it has one of its own.
    fn tcp(&mut self) -> Option<&mut TcpStream> {
        None
    }

    /// A socket through which other threads can write to the stream.
    fn duplicate(&self) -> Option<std::net::TcpStream> {
        None
    }

    /// Makes the stream's events wake the thread of another runtime.
    fn move_to(&mut self, runtime: &Handle) -> io::Result<()> {
        let (_entered, Some(tcp)) = (runtime.enter(), self.tcp()) else { return Ok(()) };
        // TLS cannot give up its socket, so a duplicate replaces it.
        *tcp = TcpStream::from_std(tcp.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }
}

impl Stream for TcpStream {
    fn tcp(&mut self) -> Option<&mut TcpStream> {
        Some(self)
    }

    fn duplicate(&self) -> Option<std::net::TcpStream> {
        self.as_fd().try_clone_to_owned().ok().map(Into::into)
    }
}

impl Stream for TlsStream<TcpStream> {
    fn tcp(&mut self) -> Option<&mut TcpStream> {
        Some(self.get_mut().0)
    }
}

/// The parts of an upgraded connection.
pub(crate) struct LinkSocket {
    pub(super) stream: Box<dyn Stream>,
    /// The bytes that were read beyond the upgrade request.
    pub(super) rest: Bytes,
    pub(super) local: SocketAddr,
    pub(super) remote: SocketAddr,
    /// The node that carries the link over QUIC.
    pub(super) carrier: Option<NodeId>,
}

impl LinkSocket {
    /// Takes the connection from the HTTP server. `None` if it has already ended.
    pub(crate) fn take(upgraded: Upgraded) -> Option<LinkSocket> {
        let (mut stream, rest): (Box<dyn Stream>, Bytes) = match upgraded.downcast::<TokioIo<TcpStream>>() {
            Ok(plain) => (Box::new(plain.io.into_inner()), plain.read_buf),
            Err(upgraded) => {
                let tls = upgraded.downcast::<TokioIo<TlsStream<TcpStream>>>().ok()?;
                (Box::new(tls.io.into_inner()), tls.read_buf)
            }
        };
        let (local, remote) = (stream.tcp()?.local_addr().ok()?, stream.tcp()?.peer_addr().ok()?);
        Some(LinkSocket { stream, rest, local: canonical(local), remote: canonical(remote), carrier: None })
    }
}

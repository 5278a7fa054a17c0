//! The connection of a link after its HTTP upgrade, with or without TLS.

use std::net::SocketAddr;

use bytes::Bytes;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::server::TlsStream;

use crate::net::dual_stack::canonical;

pub(super) type ReadHalf = Box<dyn AsyncRead + Send + Sync + Unpin>;
/// Must be flushed, because TLS buffers its output.
pub(super) type WriteHalf = Box<dyn AsyncWrite + Send + Sync + Unpin>;

/// The parts of an upgraded connection.
pub(super) struct LinkSocket {
    pub(super) input: ReadHalf,
    pub(super) output: WriteHalf,
    /// The bytes that were read beyond the upgrade request.
    pub(super) rest: Bytes,
    pub(super) local: SocketAddr,
    pub(super) remote: SocketAddr,
}

impl LinkSocket {
    /// Takes the connection from the HTTP server. `None` if it has already ended.
    pub(super) fn take(upgraded: Upgraded) -> Option<LinkSocket> {
        match upgraded.downcast::<TokioIo<TcpStream>>() {
            Ok(plain) => {
                let (local, remote) = addresses(plain.io.inner())?;
                let (input, output) = plain.io.into_inner().into_split();
                Some(LinkSocket {
                    input: Box::new(input),
                    output: Box::new(output),
                    rest: plain.read_buf,
                    local,
                    remote,
                })
            }
            Err(upgraded) => {
                let tls = upgraded.downcast::<TokioIo<TlsStream<TcpStream>>>().ok()?;
                let (local, remote) = addresses(tls.io.inner().get_ref().0)?;
                let (input, output) = tokio::io::split(tls.io.into_inner());
                Some(LinkSocket { input: Box::new(input), output: Box::new(output), rest: tls.read_buf, local, remote })
            }
        }
    }
}

fn addresses(tcp: &TcpStream) -> Option<(SocketAddr, SocketAddr)> {
    Some((canonical(tcp.local_addr().ok()?), canonical(tcp.peer_addr().ok()?)))
}

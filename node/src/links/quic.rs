//! The QUIC stream of a carried link, and the handshake that takes the place of the HTTP upgrade.
//!
//! The carrier opens the stream with a [`Head`]. The peer replies with its revision of the protocol, or resets it.

use std::{
    cell::Cell,
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use futures_util::{FutureExt as _, future::BoxFuture};
use mesh::NodeId;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};

use super::{
    directory::{self, Port},
    socket::{LinkSocket, Stream},
};
use crate::{
    net::dual_stack::canonical,
    runtime::time::{sleep, timeout},
    state::{MeshStream, NodeState, health::Condition},
    worker::REVISION,
};

/// How long a dial waits for the mesh to link to the peer. A worker can learn of a new node before its carrier does.
const MESH_WAIT: Duration = Duration::from_millis(500);
/// How long a node that is starting lets a carrier wait.
const START_WAIT: Duration = Duration::from_secs(2);
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

thread_local! {
    static HAS_READ: Cell<bool> = const { Cell::new(false) };
}

/// Whether, since the last call, this thread has read from a worker's link that another node forwards over QUIC.
pub(crate) fn take_has_read() -> bool {
    HAS_READ.take()
}

#[derive(Serialize, Deserialize)]
struct Head {
    /// The kind of port that accepts the worker's key.
    port: Port,
    /// The address at which the worker would reach the peer over TCP.
    address: SocketAddr,
    /// The number of the carrier's own port of that kind.
    carrier_port: u16,
}

/// Opens a stream to a peer, and returns it with the peer's revision.
pub(super) async fn dial(node: &NodeState, peer: NodeId, port: Port) -> anyhow::Result<(QuicStream, u16)> {
    let mesh = node.mesh.as_ref().context("this node is in no cluster")?;
    let handshake = async {
        let find = || mesh.received_packets(peer).and(directory::peers(node).into_iter().find(|it| it.0 == peer));
        let member = wait_for(MESH_WAIT, find).await.context("the mesh has no link to it; a firewall may block UDP")?;
        let entry = directory::entry_of(node, member, DIAL_TIMEOUT).await.context("it does not reply over the mesh")?;
        ensure!(entry.carries, "it takes links only over TCP");
        let carrier_port = directory::own(node, None).address(port).port();
        let head = Head { port, address: entry.address(port), carrier_port };
        let mut stream = mesh.open_stream(peer, serde_json::to_vec(&head)?.into()).await?;
        let revision = stream.read_u16().await.context("it is starting or shutting down")?;
        Ok((QuicStream::new(node, stream, head.address), revision))
    };
    timeout(DIAL_TIMEOUT, handshake).await.ok().context("it does not reply over the mesh; a firewall may block UDP")?
}

/// Completes the handshake of a stream that `carrier` has opened.
pub(super) async fn accept(
    node: &NodeState,
    carrier: NodeId,
    head: &[u8],
    mut stream: MeshStream,
) -> anyhow::Result<(LinkSocket, Port)> {
    let Head { port, address, carrier_port } = serde_json::from_slice(head)?;
    ensure!(node.settings().config.carries_links(), "this node takes links only over TCP");
    wait_for(START_WAIT, || node.health.is(Condition::Listening).then_some(()))
        .await
        .context("this node is starting")?;
    ensure!(!node.workers.closing().is_cancelled(), "this node is shutting down");
    stream.write_u16(REVISION).await?;
    let remote = canonical(stream.remote());
    let stream = Box::new(QuicStream::new(node, stream, (remote.ip(), carrier_port).into()));
    Ok((LinkSocket { stream, rest: bytes::Bytes::new(), local: address, remote, carrier: Some(carrier) }, port))
}

async fn wait_for<T>(limit: Duration, find: impl Fn() -> Option<T>) -> Option<T> {
    let found = async {
        loop {
            match find() {
                Some(found) => return found,
                None => sleep(POLL_INTERVAL).await,
            }
        }
    };
    timeout(limit, found).await.ok()
}

/// A stream of the mesh that ends, as a TCP connection does, when the process at its other end exits.
pub(super) struct QuicStream {
    stream: MeshStream,
    /// `None` after the exit.
    exit: Option<BoxFuture<'static, ()>>,
}

impl QuicStream {
    fn new(node: &NodeState, stream: MeshStream, tcp_address: SocketAddr) -> QuicStream {
        QuicStream { stream, exit: Some(node.exits.of(tcp_address).boxed()) }
    }
}

impl Stream for QuicStream {}

impl AsyncRead for QuicStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if read.is_ready() {
            HAS_READ.set(true);
            return read;
        }
        if self.exit.as_mut().is_some_and(|exit| exit.poll_unpin(cx).is_pending()) {
            return Poll::Pending;
        }
        self.exit = None;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for QuicStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

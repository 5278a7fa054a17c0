//! Replies 503 on the client port while the node waits for its peers.
//!
//! The port is bound from the start. Without a reply, clients and load balancers would wait in its backlog instead of
//! trying another node.

use std::{future::pending, io, time::Duration};

use futures_util::{StreamExt, future::join_all, stream};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy, sink},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use crate::state::NodeState;

const RESPONSE: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nRetry-After: 1\r\nConnection: close\r\n\
    Content-Type: text/plain\r\nContent-Length: 32\r\n\r\nthis node waits for its cluster\n";
/// How long one connection may stay open.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failed accept, such as for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The most connections that one listener handles at a time.
const CONCURRENCY: usize = 64;

/// Refuses every connection to `listeners`. Never returns.
pub(super) async fn turn_away(node: &NodeState, listeners: &[std::net::TcpListener]) {
    for result in join_all(listeners.iter().map(|listener| refuse_all(node, listener))).await {
        if let Err(error) = result {
            tracing::warn!(%error, "cannot reply on the client port while waiting for peers");
        }
    }
    pending::<()>().await;
}

async fn refuse_all(node: &NodeState, listener: &std::net::TcpListener) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener.try_clone()?)?;
    // A TLS client could not read the response, so its connection is only closed.
    let is_plain = node.settings().config.server.tls.cert.is_none();
    let accepted = stream::unfold(&listener, async |listener| Some((listener.accept().await, listener)));
    let refuse = |accepted: io::Result<(TcpStream, _)>| async move {
        let Ok((tcp, _)) = accepted else { return sleep(ACCEPT_PAUSE).await };
        node.metrics.cluster_wait_refusals.inc();
        if is_plain {
            // The client may have disconnected.
            let _ = timeout(TIMEOUT, respond(tcp)).await;
        }
    };
    accepted.for_each_concurrent(CONCURRENCY, refuse).await;
    Ok(())
}

async fn respond(mut tcp: TcpStream) -> io::Result<()> {
    tcp.read_u8().await?;
    tcp.write_all(RESPONSE).await?;
    tcp.shutdown().await?;
    // Closing with unread input would reset the connection and discard the response.
    copy(&mut tcp, &mut sink()).await.map(drop)
}

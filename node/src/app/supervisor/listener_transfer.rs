//! The Unix socket on which a process passes its listening socket to the node. `control.md` specifies the exchange.
//!
//! Without this, the process would close its socket and the node would open another. The kernel would then reset the
//! connections in the backlog, and refuse those that arrive in between.
//!
//! Invariant: unless the node adopts a passed socket, it keeps the socket only while the Unix connection that passed it
//! is open.

use std::{future::pending, io, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, Interest},
    net::{UnixListener, UnixStream},
    time::{sleep, timeout},
};

use super::control::Control;
use crate::{logging::log_limit::warn_limited, platform, state::NodeState};

const CONNECTIONS_MAX: usize = 64;
const TOKEN_BYTES_MAX: usize = 64;
/// The time limit for one connection that passes a listening socket. It is long, because the sending process may wait
/// 30 s for its sibling processes to release the port.
const TIMEOUT: Duration = Duration::from_secs(60);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct ListenerTransfer {
    name: String,
    listener: UnixListener,
}

impl ListenerTransfer {
    /// Opens the Unix socket on which processes pass their listening sockets to the node. `None` on a system without
    /// abstract Unix sockets, where the node binds the application's port anew.
    pub(super) fn bind() -> Option<ListenerTransfer> {
        let name = format!("starling-transfer-{:x}", getrandom::u64().ok()?);
        let listener = platform::bind_abstract_socket(&name).ok()?;
        listener.set_nonblocking(true).ok()?;
        Some(ListenerTransfer { name, listener: UnixListener::from_std(listener).ok()? })
    }

    pub(super) fn name(&self) -> String {
        self.name.clone()
    }
}

pub(super) async fn serve(transfer: Option<&ListenerTransfer>, node: &NodeState, control: &Control) -> ! {
    let Some(ListenerTransfer { listener, .. }) = transfer else { pending::<!>().await };
    let mut connections = FuturesUnordered::new();
    loop {
        let failure = tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                accepted.map(|(stream, _)| connections.push(timeout(TIMEOUT, receive(stream, node, control)))).err()
            }
            Some(result) = connections.next() => result.unwrap_or_else(|late| Err(late.into())).err(),
        };
        if let Some(error) = failure {
            warn_limited!(%error, "cannot take over a listening socket, so connections to its port may be reset");
            sleep(ACCEPT_PAUSE).await;
        }
    }
}

async fn receive(mut stream: UnixStream, node: &NodeState, control: &Control) -> io::Result<()> {
    stream.write_all(b"\n").await?;
    let mut token = [0; TOKEN_BYTES_MAX];
    let (length, descriptor) =
        stream.async_io(Interest::READABLE, || platform::receive_descriptor(&stream, &mut token)).await?;
    if length == 0 {
        return Ok(());
    }
    control.execution(&String::from_utf8_lossy(&token[..length])).map_err(io::Error::other)?;
    let socket = Arc::new(descriptor.ok_or_else(|| io::Error::other("the message has no descriptor"))?.into());
    node.application.ports().offer(&socket);
    stream.write_all(b"\n").await?;
    let ended = stream.read(&mut token).await;
    // Close this copy of the listening socket first, because the process may bind the port again as soon as the
    // connection ends.
    drop(socket);
    ended.map(drop)
}

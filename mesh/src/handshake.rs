//! The handshake that turns a dialled or accepted connection into an authenticated peer.
//!
//! Invariants:
//! - Nothing is read before the TLS handshake has proved that the peer holds the cluster key.
//! - The hello is read with a small size limit and a deadline.
//! - The certificate must name the ordinal in the hello, which must also be the ordinal that was dialled.
//! - The lower ordinal chooses the link: the higher side completes its handshake only after it receives `Open`.

use std::{cmp::Ordering, net::SocketAddr, sync::Arc, time::Duration};

use quinn::{Connection, Endpoint, Incoming, RecvStream, SendStream};
use tokio::time::timeout;

use crate::{
    NodeId, RunError,
    close::{CloseCode, Failure, FailureKind, close},
    identity::Identity,
    lane::fill,
    priority,
    service::{self, Service},
    tls,
    wire::{
        control::{Hello, MAX_HELLO},
        header::{Decoder, Kind, frame},
    },
};

/// Which side initiated a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Direction {
    /// This node dialled the target.
    Dialled(Target),
    /// This node accepted the connection from that address.
    Accepted(SocketAddr),
}

/// The destination of an outbound connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target {
    /// The expected node; `None` for a seed, which may be any node.
    pub(crate) node: Option<NodeId>,
    /// The address to dial.
    pub(crate) addr: SocketAddr,
}

impl Direction {
    /// The dialled target, if the connection is outbound.
    pub(crate) fn target(self) -> Option<Target> {
        match self {
            Direction::Dialled(target) => Some(target),
            Direction::Accepted(_) => None,
        }
    }
}

/// The local side of a handshake.
#[derive(Clone, Debug)]
pub(crate) struct LocalNode {
    pub(crate) me: Identity,
    /// Whether this process has a link to any peer. When it meets an earlier incarnation of its own node, the earlier
    /// one must stop if this is set; otherwise this process must stop.
    pub(crate) linked: bool,
    /// Present if this node refuses the nodes of other services.
    pub(crate) service: Option<Arc<Service>>,
}

/// A connection whose peer has been authenticated.
#[derive(Debug)]
pub(crate) struct Authenticated {
    pub(crate) connection: Connection,
    pub(crate) hello: Hello,
    pub(crate) control: Control,
}

/// The control streams of a connection, one in each direction.
#[derive(Debug)]
pub(crate) struct Control {
    pub(crate) send: SendStream,
    pub(crate) recv: RecvStream,
    pub(crate) decoder: Decoder,
}

/// Dials `addr` and runs the handshake. `node` is the expected peer; `None` for a seed, which may be any node.
pub(crate) async fn dial(
    endpoint: Endpoint,
    addr: SocketAddr,
    node: Option<NodeId>,
    local: LocalNode,
    limit: Duration,
) -> Result<Authenticated, Failure> {
    let name = node.map_or_else(|| tls::ANY_NODE.to_owned(), tls::name_of);
    let connecting = endpoint.connect(addr, &name).map_err(|error| Failure::new(FailureKind::Unreachable, error))?;
    let connection = timeout(limit, connecting)
        .await
        .map_err(|_| Failure::new(FailureKind::Unreachable, "connection timed out"))??;
    exchange_hellos(connection, node, local, true, limit).await
}

/// Accepts a connection and runs the handshake.
pub(crate) async fn accept(incoming: Incoming, local: LocalNode, limit: Duration) -> Result<Authenticated, Failure> {
    let connecting = incoming.accept()?;
    let connection = timeout(limit, connecting).await.map_err(|_| Failure::timed_out("TLS handshake timed out"))??;
    exchange_hellos(connection, None, local, false, limit).await
}

async fn exchange_hellos(
    connection: Connection,
    expected: Option<NodeId>,
    local: LocalNode,
    dialled: bool,
    limit: Duration,
) -> Result<Authenticated, Failure> {
    let hellos = exchange(&connection, expected, local, dialled);
    match timeout(limit, hellos).await {
        Ok(Ok((hello, control))) => Ok(Authenticated { connection, hello, control }),
        Ok(Err(HandshakeError::Lost)) => match timeout(limit, connection.closed()).await {
            Ok(error) => Err(error.into()),
            Err(_) => Err(close_on_timeout(&connection)),
        },
        Ok(Err(HandshakeError::Close(code, reason))) => {
            close(&connection, code, &reason);
            Err(Failure::closed_locally(code, &reason))
        }
        Ok(Err(HandshakeError::PeerMustStop(code, reason))) => {
            close(&connection, code, &reason);
            Err(Failure::peer_must_stop(code, &reason))
        }
        Ok(Err(HandshakeError::Twin(reason))) => {
            close(&connection, CloseCode::Ourselves, &reason);
            Err(Failure::new(FailureKind::Twin, reason))
        }
        Err(_) => Err(close_on_timeout(&connection)),
    }
}

fn close_on_timeout(connection: &Connection) -> Failure {
    const REASON: &str = "greeting took too long";
    close(connection, CloseCode::Malformed, REASON);
    Failure { kind: FailureKind::Refused, ..Failure::timed_out(REASON) }
}

enum HandshakeError {
    /// The connection was lost, or the peer is closing it.
    Lost,
    /// This node closes the connection, and both nodes react to the close code.
    Close(CloseCode, String),
    /// This node closes the connection with a code that stops the peer. This process keeps running.
    PeerMustStop(CloseCode, String),
    /// The peer is an earlier incarnation of this node, and this process must stop.
    Twin(String),
}

async fn exchange(
    connection: &Connection,
    expected: Option<NodeId>,
    local: LocalNode,
    dialled: bool,
) -> Result<(Hello, Control), HandshakeError> {
    let node = local.me.node;
    let mut own_hello = Hello::new(local.me.clone(), connection.remote_address());
    own_hello.seeds = local.service.as_ref().map(|service| service.summary_for(own_hello.observed));
    let ours = frame(Kind::Hello, &own_hello.encode());
    let (send, mut recv) = if dialled {
        let send = send_hello(connection, ours).await?;
        (send, connection.accept_uni().await.map_err(|_| HandshakeError::Lost)?)
    } else {
        let recv = connection.accept_uni().await.map_err(|_| HandshakeError::Lost)?;
        (send_hello(connection, ours).await?, recv)
    };
    let mut decoder = Decoder::new(MAX_HELLO);
    let body = read_frame(&mut recv, &mut decoder, Kind::Hello).await?;
    let hello = Hello::decode(body).map_err(|error| HandshakeError::Close(CloseCode::Malformed, error.to_string()))?;
    let peer = hello.identity.node;
    if !tls::is_node(connection, peer) || expected.is_some_and(|expected| expected != peer) {
        return Err(HandshakeError::Close(
            CloseCode::WrongIdentity,
            format!("certificate or address is not node {peer}'s"),
        ));
    }
    if let Some(why) = hello.incompatibility() {
        return Err(HandshakeError::Close(CloseCode::Incompatible, why));
    }
    if let (Some(ours), Some(theirs)) = (&own_hello.seeds, &hello.seeds)
        && let Some((code, reason)) = service::refusal(ours, theirs)
    {
        return Err(HandshakeError::Close(code, reason.into()));
    }
    if peer == node {
        return Err(resolve_same_ordinal(&local, &hello.identity));
    }
    if node > peer {
        read_frame(&mut recv, &mut decoder, Kind::Open).await?;
    }
    Ok((hello, Control { send, recv, decoder }))
}

/// Handles a connection between two processes with the same ordinal. Only the later process decides, so they never stop
/// each other. It keeps running if it already has a link, because it has then replaced the earlier process; otherwise
/// it stops.
fn resolve_same_ordinal(local: &LocalNode, peer: &Identity) -> HandshakeError {
    let LocalNode { me, linked, .. } = local;
    match me.generation.cmp(&peer.generation) {
        Ordering::Less => HandshakeError::Lost,
        Ordering::Equal => HandshakeError::Close(CloseCode::Ourselves, "has our ordinal".into()),
        Ordering::Greater if *linked => HandshakeError::PeerMustStop(CloseCode::Superseded, superseded(me, peer)),
        Ordering::Greater => HandshakeError::Twin(twin(peer, me)),
    }
}

/// The close reason sent to a process that a later incarnation has replaced.
pub(crate) fn superseded(later: &Identity, earlier: &Identity) -> String {
    format!(
        "{} (node {}) was started again at {}, later than the process at {}; {ADVICE}{GENERATION_LABEL}{}",
        later.name, later.node, later.addr, earlier.addr, later.generation
    )
}

/// Precedes the generation of the later process at the end of [`superseded`]. Peers parse it, so it never changes.
const GENERATION_LABEL: &str = "; generation ";

impl RunError {
    /// For [`RunError::Superseded`]: the later generation that the cluster knows, if the peer reported it. A process
    /// that has not served clients yet may restart with a higher generation.
    pub fn later_generation(&self) -> Option<u64> {
        let RunError::Superseded { reason, .. } = self else { return None };
        reason.rsplit_once(GENERATION_LABEL)?.1.parse().ok()
    }
}

/// The close reason sent to a process whose node is already running.
pub(crate) fn twin(earlier: &Identity, later: &Identity) -> String {
    format!(
        "{} (node {}) runs already at {} and answers, so the process at {} must stop; {ADVICE}",
        earlier.name, earlier.node, earlier.addr, later.addr
    )
}

const ADVICE: &str = "run it once, or give one of the two a name and cluster.ordinal of its own";

async fn send_hello(connection: &Connection, hello: bytes::Bytes) -> Result<SendStream, HandshakeError> {
    let mut send = connection.open_uni().await.map_err(|_| HandshakeError::Lost)?;
    // This fails only on a closed stream, which the write below reports.
    let _ = send.set_priority(priority::CONTROL);
    send.write_chunk(hello).await.map_err(|_| HandshakeError::Lost)?;
    Ok(send)
}

async fn read_frame(recv: &mut RecvStream, decoder: &mut Decoder, kind: Kind) -> Result<bytes::Bytes, HandshakeError> {
    loop {
        match decoder.poll_frame() {
            Ok(Some((found, body))) if found == kind => return Ok(body),
            Ok(Some((found, _))) => {
                return Err(HandshakeError::Close(CloseCode::Malformed, format!("{found:?} where {kind:?} was due")));
            }
            Ok(None) => fill(recv, decoder).await.map_err(|_| HandshakeError::Lost)?,
            Err(error) => return Err(HandshakeError::Close(CloseCode::Malformed, error.to_string())),
        }
    }
}

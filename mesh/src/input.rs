//! The messages that tasks and handles send to the driver's event loop.

use std::sync::Arc;

use bytes::Bytes;
use quinn::ConnectionError;
use tokio::sync::oneshot;

use crate::{
    ClusterKeys, RotateError,
    close::Failure,
    handshake::{Authenticated, Direction},
    link::Link,
    seeds::Resolution,
};

/// A message from a task or a handle to the driver's event loop.
#[derive(Debug)]
pub(crate) enum Input {
    /// A connection completed its handshake.
    Authenticated { peer: Box<Authenticated>, direction: Direction },
    /// A later incarnation of a linked node has connected, and the `earlier` one was probed to see if it is alive.
    TwinProbed { peer: Box<Authenticated>, direction: Direction, earlier: Arc<Link>, alive: bool },
    /// A connection attempt failed.
    Failed { failure: Failure, direction: Direction },
    /// The connection of a link ended.
    Closed { link: Arc<Link>, error: ConnectionError },
    /// A gossip packet.
    Packet(Bytes),
    /// A peer's roster. If the peer started the exchange, the local roster is sent as the reply.
    Roster { body: Bytes, reply: Option<oneshot::Sender<Bytes>> },
    /// The resolved addresses of the seeds.
    Seeds(Vec<Resolution>),
    /// Announce that this node is draining.
    Drain,
    /// Leave the cluster, then notify the sender.
    Leave(oneshot::Sender<()>),
    /// Use these keys from now on.
    Rotate { keys: Box<ClusterKeys>, done: oneshot::Sender<Result<(), RotateError>> },
}

impl Input {
    /// The report of a handshake that has ended.
    pub(crate) fn from_handshake(result: Result<Authenticated, Failure>, direction: Direction) -> Input {
        match result {
            Ok(peer) => Input::Authenticated { peer: Box::new(peer), direction },
            Err(failure) => Input::Failed { failure, direction },
        }
    }
}

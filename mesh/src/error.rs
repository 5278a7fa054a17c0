//! The errors of the mesh, with one enum per operation.
//!
//! Each variant documents its effect on state and what the caller can do.

use std::net::SocketAddr;

use crate::NodeId;

/// The cluster key is unusable; nothing was created.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum KeyError {
    /// The key has fewer than 32 bytes after trimming white space.
    #[error("the cluster key has {0} bytes, it needs at least 32")]
    TooShort(usize),
    /// The key is a single repeated byte, which suggests a placeholder instead of a secret.
    #[error("the cluster key is one byte repeated; use random bytes")]
    Weak,
}

/// [`crate::bind`] failed; nothing is left behind.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The UDP socket could not be bound. Another process may be using the port.
    #[error("cannot bind the mesh to {address}: {source}")]
    Socket {
        /// The requested address.
        address: SocketAddr,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// Certificates could not be derived from the cluster key, which indicates a bug.
    #[error("cannot derive certificates from the cluster key: {0}")]
    Certificate(String),
    /// [`crate::bind`] was called outside a tokio runtime.
    #[error("the mesh needs a tokio runtime")]
    NoRuntime,
}

/// [`crate::Driver::run`] ended without being stopped. All links are closed, and the process should exit.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum RunError {
    /// A process with the same ordinal and a higher generation is in the cluster and has replaced this one.
    #[error("this node was started twice: {reason}")]
    Superseded {
        /// This node's ordinal.
        node: NodeId,
        /// The source of the report, the addresses of both processes and the remedy.
        reason: String,
    },
    /// A process with the same ordinal and a lower generation is alive in the cluster. It keeps the ordinal, so that
    /// two automatically restarted processes do not keep replacing each other.
    #[error("this node was started twice: {reason}")]
    Twin {
        /// This node's ordinal.
        node: NodeId,
        /// The source of the report, the addresses of both processes and the remedy.
        reason: String,
    },
    /// Gossip holds an announcement (an edition) of this incarnation that this process never made, so another process
    /// has the same ordinal and generation.
    #[error("node {node} is announced as edition {edition}, which is not ours: this node name is started twice")]
    StartedTwice {
        /// This node's ordinal.
        node: NodeId,
        /// The edition that the other process announced.
        edition: u16,
    },
}

/// [`crate::Mesh::rotate`] failed; the previous keys remain in use.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum RotateError {
    /// Certificates could not be derived from the keys, which indicates a bug.
    #[error("cannot derive certificates from the cluster keys: {0}")]
    Certificate(String),
    /// The driver has ended or never ran.
    #[error("the mesh is not running")]
    Ended,
}

/// A frame was not queued and nothing was sent, so a retry is safe.
#[derive(Debug, Clone, Copy, thiserror::Error, PartialEq, Eq)]
pub enum SendError {
    /// There is no link to that node, it is the local node, or the lane does not exist. Wait for `LinkUp`.
    #[error("no link to that node")]
    NoLink,
    /// The lane holds [`crate::LANE_SOFT_BYTES`] or more. Slow down, try later.
    #[error("the lane to that node is full")]
    Full,
    /// The frame is larger than [`crate::MAX_MESSAGE`]. It will never fit.
    #[error("the frame exceeds the maximum message size")]
    TooLarge,
}

/// Some frames of a batch were not queued; the others were.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{} frames of the batch were not queued", failures.len())]
pub struct BatchError {
    /// The index in the batch and the error of each failed frame, in ascending order.
    pub failures: Vec<(usize, SendError)>,
}

/// A request got no reply. Unless the variant states otherwise, the peer may have processed it.
#[derive(Debug, Clone, Copy, thiserror::Error, PartialEq, Eq)]
pub enum RequestError {
    /// There is no link to that node; nothing was sent.
    #[error("no link to that node")]
    NoLink,
    /// Too many requests to that peer are pending; nothing was sent.
    #[error("too many requests are waiting for that node")]
    Full,
    /// The body is larger than [`crate::MAX_REQUEST`]; nothing was sent.
    #[error("the request is larger than the limit")]
    TooLarge,
    /// The peer dropped the request, or its reply was too large.
    #[error("the node refused the request")]
    Refused,
    /// No reply arrived within the timeout.
    #[error("the node did not answer in time")]
    Timeout,
    /// The link closed before the reply arrived.
    #[error("the link closed before the reply arrived")]
    LinkLost,
}

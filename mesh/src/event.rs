//! The events that the mesh delivers to the gateway.
//!
//! Invariants:
//! - Events come from the mesh thread. Frames also come from each thread that uses a [`crate::Receiver`], in the order
//!   of their lane.
//! - `LinkUp` and `LinkDown` of a node alternate strictly, starting with `LinkUp`.
//! - No `Frame`, `Request` or `Pipe` of a link comes before its `LinkUp` or after its `LinkDown`.

use std::{future::Future, sync::Arc};

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::{NodeId, Pipe, Stream, View};

/// An event that the mesh delivers to its [`Handler`].
#[derive(Debug)]
pub enum Event {
    /// The local view of the cluster changed, and then stayed unchanged for 300 ms. The first view is delivered when
    /// `run` starts.
    View(Arc<View>),
    /// Frames can now be sent to this incarnation of the node. The event may come before or after the first view that
    /// contains the node.
    LinkUp {
        /// The peer.
        node: NodeId,
        /// The peer's generation.
        generation: u64,
    },
    /// The link closed, and all of its queued and in-flight frames are lost. The node may still be alive.
    LinkDown {
        /// The peer.
        node: NodeId,
        /// The generation reported by `LinkUp`.
        generation: u64,
        /// The cause, for the log.
        reason: String,
    },
    /// A frame that the peer passed to `send`. It shares a buffer of up to 64 KiB with neighbouring frames, so copy
    /// data that is retained for long.
    Frame {
        /// The sender.
        from: NodeId,
        /// The lane in which the frame was sent.
        lane: u8,
        /// The frame.
        frame: Bytes,
    },
    /// A request from a peer. Drop the responder to refuse it.
    Request {
        /// The requesting node.
        from: NodeId,
        /// The request body.
        body: Bytes,
        /// Sends the reply.
        responder: Responder,
    },
    /// A pipe (a bidirectional byte stream) that the peer opened. Drop the pipe to refuse it.
    Pipe {
        /// The node that opened the pipe.
        from: NodeId,
        /// Application data that describes the pipe's purpose, at most [`crate::MAX_HEAD`] bytes.
        head: Bytes,
        /// The pipe. It may be used on any thread.
        pipe: Box<Pipe>,
    },
}

/// Receives the events of the mesh. The gateway implements it.
pub trait Handler: Send + Sync + 'static {
    /// Handles one event. It must not block.
    fn handle(&self, event: Event);

    /// Takes a stream that a peer has opened with [`crate::Mesh::open_stream`]. It must not block. By default it drops
    /// the stream, which refuses it.
    fn stream(&self, _from: NodeId, _head: Bytes, _stream: Stream) {}

    /// Follows each batch of events, so that the handler can wake its threads once per batch. It must not block.
    fn flush(&self) {}

    /// Completes when the handler can accept frames of `lane`. While it is pending the lane is not read, and QUIC flow
    /// control applies backpressure to the senders. It must be cancel safe: it is dropped when the link closes.
    fn ready(&self, lane: u8) -> impl Future<Output = ()> + Send;
}

/// Replies to one request, from any thread. If it is dropped without a reply, the requester gets `Refused`.
#[derive(Debug)]
pub struct Responder {
    pub(crate) reply: oneshot::Sender<Bytes>,
}

impl Responder {
    /// A responder with the receiver of its reply, for passing a request to a [`Handler`] without a link.
    pub fn channel() -> (Responder, oneshot::Receiver<Bytes>) {
        let (reply, replied) = oneshot::channel();
        (Responder { reply }, replied)
    }

    /// Sends the reply. A body larger than [`crate::MAX_MESSAGE`] refuses the request. Does nothing if the requester is
    /// gone.
    pub fn answer(self, body: Bytes) {
        // The requester may have cancelled, which is not an error.
        let _ = self.reply.send(body);
    }
}

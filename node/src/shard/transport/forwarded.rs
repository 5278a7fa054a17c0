//! A client request that another node forwarded to the shard of its session.

use mesh::{Pipe, wire::forward::What};
use protocol::sid::Sid;

use super::deflate::Window;

/// A client request that arrived at another node, and was forwarded to this node because it holds the session.
#[derive(Debug)]
pub(crate) struct Forwarded {
    pub(crate) intent: Intent,
    /// The id of a session of this node's current incarnation.
    pub(crate) sid: Sid,
    pub(crate) pipe: Box<Pipe>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Intent {
    /// A request to serve. An upgrade has the compression window that the client has negotiated.
    Serve(What, Option<Window>),
    /// The other node has received the client's upgrade, and requests the session.
    Move,
}

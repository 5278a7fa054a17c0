//! A client request that another node forwarded to the shard of its session.

use mesh::{Pipe, wire::forward::What};
use protocol::sid::Sid;

use super::deflate::Window;

/// A client request that arrived at another node, and was forwarded to this node because it holds the session.
#[derive(Debug)]
pub(crate) struct Forwarded {
    pub(crate) what: What,
    /// The id of a session of this node's current incarnation.
    pub(crate) sid: Sid,
    /// For an upgrade, the compression window that the client has negotiated.
    pub(crate) window: Option<Window>,
    pub(crate) pipe: Box<Pipe>,
}

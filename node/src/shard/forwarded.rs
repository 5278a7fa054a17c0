//! A client request that another node forwarded to the shard of its session.

use mesh::{Pipe, wire::forward::What};
use protocol::sid::Sid;

/// A client's wish that an edge brought.
#[derive(Debug)]
pub(crate) struct Forwarded {
    pub(crate) what: What,
    /// A session of this life of this node, by its id.
    pub(crate) sid: Sid,
    pub(crate) pipe: Box<Pipe>,
}

//! Requests of clients whose session lives on another node, carried there through a pipe.
//!
//! The `edge` is the node that a request came to, the `owner` the one with the session. The id of the session names the owner,
//! so nobody is asked and nothing is looked up. A polling request is one pipe; a WebSocket is one as long as it is open.
//!
//! Invariants:
//! - the edge judges what is the client's (id, origin, headers, body and its pace), the owner what is the session's; each
//!   trusts the other's clock no further than its own deadlines;
//! - nothing is sent to another node for an id that no node of the cluster made;
//! - an answer that the edge did not get whole is lost, and the session hears that as of a client that left;
//! - an owner that is gone, or another life of it, is the protocol's "Session ID unknown", at once.

pub(crate) mod edge;
pub(crate) mod owner;
mod relay;

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use mesh::{Pipe, wire::forward::What};
use protocol::sid::Sid;

/// How long the other node may take for what it can do at once. One that is dead and not known as such is given up then.
const PATIENCE: Duration = Duration::from_secs(5);

/// What this node carries for sessions of other nodes now.
#[derive(Debug, Default)]
pub(crate) struct Carried {
    websockets: AtomicUsize,
    requests: AtomicUsize,
}

/// One thing that is carried, for as long as it lives.
pub(crate) struct Carrying<'a>(&'a AtomicUsize);

impl<'a> Carrying<'a> {
    fn one_of(all: &'a AtomicUsize) -> Carrying<'a> {
        all.fetch_add(1, Ordering::Relaxed);
        Carrying(all)
    }
}

impl Drop for Carrying<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Carried {
    /// WebSockets.
    pub(crate) fn websockets(&self) -> usize {
        self.websockets.load(Ordering::Relaxed)
    }

    /// Polls and POSTs.
    pub(crate) fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    fn websocket(&self) -> Carrying<'_> {
        Carrying::one_of(&self.websockets)
    }

    fn request(&self) -> Carrying<'_> {
        Carrying::one_of(&self.requests)
    }
}

/// A client's wish that an edge brought.
#[derive(Debug)]
pub(crate) struct Forwarded {
    pub(crate) what: What,
    /// A session of this life of this node, by its id.
    pub(crate) sid: Sid,
    pub(crate) pipe: Box<Pipe>,
}

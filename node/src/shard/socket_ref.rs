//! References to sockets, and the placeholders for senders that have none.

use bytestring::ByteString;
use protocol::socket_id::{self, Place};

use crate::{formats::conn_key::ConnKey, metrics::Source, state::NodeState};

/// Refers to a socket. The socket may be gone, or replaced by another in the same namespace, when the reference is
/// used.
#[derive(Clone, Debug)]
pub(crate) struct SocketRef {
    pub(crate) key: ConnKey,
    pub(crate) namespace: ByteString,
    /// The socket id that the client sees.
    pub(crate) socket: ByteString,
}

impl NodeState {
    /// Returns the node and shard that issued a socket id, or `None` if `name` is not a socket id.
    pub(crate) fn locate_socket(&self, name: &str) -> Option<Place> {
        self.sid_keys.find(|key| socket_id::place(name, key))
    }

    /// Whether a name is a socket id of this cluster, connected or not, including the form that Engine.IO 3 clients
    /// use.
    pub(crate) fn is_socket_id(&self, name: &str) -> bool {
        self.locate_socket(name).is_some() || self.resolve_legacy_name(name).is_some()
    }
}

/// A sender that has no socket. The pending requests of each are bounded separately, like those of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    /// The application that embeds this node.
    Program,
    /// Callers of the HTTP API.
    Api,
    /// Other servers, through the Redis bridge.
    Bridge,
    /// Commands that wait for earlier messages to be delivered. They have their own budget, so that they cannot use up
    /// that of `Program`.
    Barrier,
}

/// The connection index of senders without a socket. No connection table grows this large.
pub(crate) const NO_CONNECTION: u32 = u32::MAX;

impl Requester {
    /// The placeholder socket in whose name this sender makes requests.
    pub(crate) fn socket_ref(self) -> SocketRef {
        let key = ConnKey { index: NO_CONNECTION, serial: 2 * self as u32 };
        SocketRef { key, namespace: ByteString::new(), socket: ByteString::new() }
    }

    /// Whether `socket_ref` is this sender's placeholder.
    pub(crate) fn is(self, socket_ref: &SocketRef) -> bool {
        socket_ref.key == self.socket_ref().key
    }

    /// The metric label for the source of a publish.
    pub(crate) fn source(socket_ref: &SocketRef) -> Source {
        match socket_ref.key.index {
            NO_CONNECTION if Requester::Api.is(socket_ref) => Source::Api,
            NO_CONNECTION if Requester::Bridge.is(socket_ref) => Source::Redis,
            NO_CONNECTION => Source::Program,
            _ => Source::Client,
        }
    }
}

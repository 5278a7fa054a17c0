//! The scope of a disconnect, and its reason.

use protocol::engine::session::CloseReason;

/// The scope of a server-side disconnect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DisconnectScope {
    /// Only the socket leaves its namespace.
    Namespace,
    /// The whole connection is closed.
    Connection,
    /// Every socket of the connection leaves its namespace before it is closed, so the client does not reconnect.
    Client,
}

/// Why a socket disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DisconnectReason {
    /// The client left the namespace. The connection may stay open.
    Left,
    /// The server disconnected the socket with
    /// [`Socket::disconnect`](crate::handler::Socket::disconnect). The connection stays open.
    Dismissed,
    /// The connection was closed.
    Closed(CloseReason),
}

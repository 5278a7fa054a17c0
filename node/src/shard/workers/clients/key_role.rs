//! The sources of a connection's routing keys.

/// Where a connection's key comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Auth,
    /// An event of the client or of its worker. It outranks the keys of the handshake and of `auth`.
    Event,
    /// The event's key that a recovered session has had.
    Session,
    /// A second key in a packet. It goes to the connection's worker only if no other has it.
    Further,
}

//! The actions that a session requests from its driver, the code that does the I/O.

use bytestring::ByteString;

use super::CloseReason;
use crate::engine::{Message, Packet};

/// An action that a session requests from the code that does its I/O.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Pass this message to the Socket.IO layer, in order.
    Message(Message),
    /// Respond to the pending poll with this body: 200, `text/plain; charset=UTF-8`.
    PollAnswer(ByteString),
    /// Write this packet to the session's WebSocket, which is either the transport or still being probed for an
    /// upgrade.
    WebSocket(Packet),
    /// The WebSocket is now the transport. Buffered packets follow as `WebSocket` outputs.
    Upgraded,
    /// Close the session's WebSocket, with this close code if any, and report no further events from it. For the
    /// exception, see `Session::close_gracefully`.
    CloseWebSocket(Option<u16>),
    /// The session has ended and can be dropped.
    Closed(CloseReason),
}

//! The actions that a session requests from its driver.

use bytestring::ByteString;

use super::CloseReason;
use crate::engine::{Message, Packet};

/// What the driver has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Give this to the Socket.IO layer, in order.
    Message(Message),
    /// Answer the open poll: 200, `text/plain; charset=UTF-8`.
    PollAnswer(ByteString),
    /// Write this packet to the session's WebSocket, be it a candidate or the transport.
    WebSocket(Packet),
    /// The WebSocket is the transport now; what was buffered follows as `WebSocket` outputs.
    Upgraded,
    /// Close the session's WebSocket with this code, or without one, and tell the session nothing more of it.
    CloseWebSocket(Option<u16>),
    /// The session is over; forget it.
    Closed(CloseReason),
}

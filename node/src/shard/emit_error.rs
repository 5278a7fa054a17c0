//! Why an emit or another call of a handler failed.

use protocol::socketio::ArgsError;

use crate::policy::refusal::{Code, Refused};

impl From<EmitError> for Refused {
    fn from(error: EmitError) -> Refused {
        let code = if error == EmitError::TooLarge { Code::TooLarge } else { Code::BadRequest };
        Refused::new(code, error.to_string())
    }
}

/// Why a handler's emit or request was rejected. Nothing happened, and the socket is not affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EmitError {
    /// The arguments are not a JSON array.
    #[error(transparent)]
    Args(#[from] ArgsError),
    /// There are more than ten attachments, the stock client's limit per packet.
    #[error("more attachments than a client accepts in one packet")]
    TooManyAttachments,
    /// The event name is reserved by the client library.
    #[error("the event's name is reserved")]
    ReservedName,
    /// A room or event name is empty, has control characters, or exceeds `limits.name_bytes`.
    #[error("a name is empty, too long or has control characters")]
    Name,
    /// The idempotency key exceeds 64 bytes, or is set on a message that is not stored: one to a single socket, to a
    /// whole namespace, or a volatile one. In worker mode, a key that starts with U+0001 is reserved.
    #[error("the id is too long or reserved, or the message is not stored in history")]
    Id,
    /// The message exceeds `socketio.max_payload`, which applies to every sender.
    #[error("larger than socketio.max_payload")]
    TooLarge,
    /// Arrays and objects are nested deeper than `limits.json_depth`.
    #[error("nested deeper than limits.json_depth")]
    TooDeep,
    /// History and presence need exactly one room.
    #[error("exactly one room must be named")]
    OneRoom,
    /// One broadcast names at most 2,048 rooms, and excludes at most 250. For a publish to several rooms, their number
    /// times the size of the arguments is at most 64 MiB.
    #[error("too many rooms in one broadcast: at most 2048, 250 exceptions, and 64 MiB for rooms times message size")]
    TooManyRooms,
    /// The room is a socket id, which other sockets cannot join or leave.
    #[error("a socket id cannot be used as a room to join or leave")]
    RoomOfASocket,
    /// The connection already has 256 pending acks.
    #[error("the client has too many pending acks")]
    TooManyAsks,
    /// The socket has disconnected. Its rooms can still be addressed.
    #[error("the socket is gone")]
    Gone,
}

#[cfg(test)]
mod tests {
    use mesh::wire::message::Refusal;

    use super::*;

    #[test]
    fn errors_that_clients_cannot_provoke_have_the_documented_codes() {
        let rare: [Refused; 3] = [EmitError::TooLarge.into(), Refusal::Timeout.into(), Refusal::Internal.into()];
        assert_eq!(rare.each_ref().map(|why| why.code.as_str()), ["too_large", "timeout", "internal"]);
    }
}

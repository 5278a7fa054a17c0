//! Why an emit or another call of a handler failed.

use protocol::socketio::ArgsError;

use crate::state::refusal::{Code, Refused};

impl From<SayError> for Refused {
    fn from(error: SayError) -> Refused {
        let code = if error == SayError::TooLarge { Code::TooLarge } else { Code::BadRequest };
        Refused::new(code, error.to_string())
    }
}

/// Why something could not be said or done. It is the program's mistake: nothing happened, and the socket goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SayError {
    /// The text is not a JSON array.
    #[error(transparent)]
    Args(#[from] ArgsError),
    /// The stock client takes ten in one packet.
    #[error("more attachments than a client takes in one packet")]
    TooManyAttachments,
    /// The name means something to the client library itself.
    #[error("the event's name is reserved")]
    ReservedName,
    /// Names of rooms and events have at least one byte, no control characters, and at most `limits.name_bytes`.
    #[error("a name is empty, too long or has control characters")]
    Name,
    /// An idempotency key has at most 64 bytes, and means nothing where nothing is kept: for one socket, a whole
    /// namespace, or a volatile message.
    #[error("the id is too long, or nothing would remember it")]
    Id,
    /// A message has at most `socketio.max_payload` bytes, whoever says it.
    #[error("larger than socketio.max_payload")]
    TooLarge,
    /// Arrays and objects are nested at most `limits.json_depth` deep.
    #[error("nested deeper than limits.json_depth")]
    TooDeep,
    /// History and presence are those of one room.
    #[error("one room has to be named")]
    OneRoom,
    /// One broadcast names at most 2,048 rooms, and excludes at most 250. For a publish to several rooms, their number
    /// times the size of the arguments is at most 64 MiB.
    #[error("too many rooms in one broadcast: at most 2048, 250 exceptions, and 64 MiB for rooms times message size")]
    TooManyRooms,
    /// The room of a socket's own id is that socket's alone.
    #[error("nobody can join the room of a socket's id")]
    RoomOfASocket,
    /// One connection leaves 256 questions unanswered.
    #[error("the client has too much to answer")]
    TooManyAsks,
    /// The socket is gone; only its rooms can still be reached.
    #[error("the socket is gone")]
    Gone,
}

#[cfg(test)]
mod tests {
    use mesh::wire::message::Refusal;

    use super::*;

    #[test]
    fn what_no_client_can_provoke_has_the_codes_of_the_contract() {
        let rare: [Refused; 3] = [SayError::TooLarge.into(), Refusal::Timeout.into(), Refusal::Internal.into()];
        assert_eq!(rare.each_ref().map(|why| why.code.as_str()), ["too_large", "timeout", "internal"]);
    }
}

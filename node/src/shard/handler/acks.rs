//! The results of events that expect an ack from one client or from many.

use protocol::socketio::Args;

/// Why a client did not acknowledge an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// The timeout elapsed. A later ack is ignored.
    #[error("no answer in time")]
    Timeout,
    /// The socket disconnected.
    #[error("the socket is gone")]
    Gone,
}

/// The acks collected from the clients of a broadcast.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answers {
    /// The arguments of each ack, in arrival order.
    pub answers: Vec<Args>,
    /// The number of clients that the event was sent to.
    pub asked: usize,
    /// The number of clients that timed out or disconnected without an ack.
    pub silent: usize,
    /// Names of the nodes whose reports are incomplete. They may have sent the event to more clients.
    pub unheard: Vec<String>,
}

/// A progress update on a broadcast that expects acks.
#[derive(Debug)]
pub(crate) enum Progress {
    /// The event went to this many clients. Reported once, and only if every node has reported its share.
    Counted(usize),
    /// The acknowledgement of one client. It may come before the count.
    Reply(Args),
}

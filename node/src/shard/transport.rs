//! The ends of a client's transport, which know nothing of sessions or rooms.
//!
//! | Module | Job |
//! |---|---|
//! | `tcp`, `raw_socket` | The stream of a WebSocket |
//! | `deflate` | WebSocket compression |
//! | `bodies` | The parts of messages that several clients' backlogs share |
//! | `poll_reply` | The response to a polling request |
//! | `pieces` | The parts of polling responses that several clients share |
//! | `forwarded` | A client's request that another node has forwarded |

pub(crate) mod bodies;
pub(crate) mod deflate;
pub(crate) mod forwarded;
pub(crate) mod pieces;
pub(crate) mod poll_reply;
pub(crate) mod raw_socket;
pub(crate) mod tcp;

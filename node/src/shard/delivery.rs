//! Joins the rooms with the connections: finds the recipients of a message, and writes it to them.
//!
//! | Module | Job |
//! |---|---|
//! | `members` | The rooms of a socket, and the sockets that a name selects |
//! | `epochs` | The epochs and positions that clients see |
//! | `quota` | How many members one turn serves |
//! | `fanout` | Writes a room's frames to its members |
//!
//! Invariant: nothing here calls the handler, or removes a member or a connection.

pub(crate) mod epochs;
pub(crate) mod fanout;
pub(crate) mod members;
pub(crate) mod quota;

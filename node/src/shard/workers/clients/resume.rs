//! The state of the connections that `mover` moves between workers without their clients noticing.
//!
//! | Module | Job |
//! |---|---|
//! | `saved` | What the next worker needs to know about a connection |
//! | `evacuation` | How fast connections leave a worker that stops |
//! | `moves` | The phase of each move |
//! | `transitions` | The next action for a connection that leaves its worker, or waits in a move |
//! | `placement` | Which worker takes a connection, and which one has too many |
//! | `balance` | When the load is evened out, and the trials before that |
//! | `origins` | The old workers that wait for the result of a move |
//!
//! Invariants:
//! - A moving connection's sockets stay in their rooms, and its input waits.
//! - No packet of a client reaches two workers.
//! - The old worker's output to the client precedes the new worker's.

mod balance;
mod evacuation;
mod moves;
mod origins;
mod packed;
pub(crate) mod placement;
mod saved;
pub(crate) mod transitions;

pub(crate) use self::{balance::Balance, evacuation::Evacuations};
pub(crate) use self::{
    balance::Trial,
    evacuation::Evacuation,
    moves::{Moves, Phase, Plan},
    origins::Origins,
    saved::Saved,
};

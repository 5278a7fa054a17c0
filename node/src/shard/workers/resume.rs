//! The state of the connections that `mover` moves between workers without their clients noticing.
//!
//! | Module | Job |
//! |---|---|
//! | `saved` | What the next worker needs to know about a connection |
//! | `departures` | How fast connections leave a worker that stops |
//! | `moves` | The phase of each move |
//! | `placement` | Which worker takes a connection, and when the load is evened out |
//!
//! Invariants:
//! - A moving connection's sockets stay in their rooms, and its input waits.
//! - No packet of a client reaches two workers.
//! - The old worker's output to the client precedes the new worker's.

mod departures;
mod moves;
pub(super) mod placement;
mod saved;

pub(super) use self::{
    departures::Departures,
    moves::{Moves, Phase},
    saved::Saved,
};

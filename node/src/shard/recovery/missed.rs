//! Computes what the client of a worker's session has missed.
//!
//! | Module | Job |
//! |---|---|
//! | `proof` | What to request from the journals, and whether their excerpts are complete |
//! | `timeline` | One order for the workers' operations and the rooms' stored messages |
//! | `replay` | Applies that order to the session |
//!
//! Invariant: everything here is pure, and fails unless the result is provably complete.

mod proof;
mod replay;
#[cfg(test)]
mod tests;
mod timeline;

pub(crate) use proof::{ClaimedSession, Entries};
pub(crate) use replay::Replay;
pub(crate) use timeline::publisher_of;

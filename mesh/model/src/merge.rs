//! Model of the merge after a partition: the epochs of one slot, written on both sides, become
//! one again.
//!
//! This search is separate from the term model because it checks a different property: which messages clients receive.
//! It assumes what the term model verifies, so an epoch is only a number here, and votes and term numbers are omitted.
//! The split keeps both state spaces small enough to search exhaustively.
//!
//! Not modelled:
//! - which of two owners yields (either may, so the invariants do not depend on the choice);
//! - deduplication by frame position instead of by publish id;
//! - a second partition. A node that leaves an owner during a merge and becomes an owner through a second partition may
//!   deliver a message twice.

mod action;
mod bugs;
mod delivery;
mod describe;
mod faults;
mod invariants;
mod rules;
mod state;

pub(crate) use bugs::Bug;
pub(crate) use rules::{Bounds, MergeRules};

/// The bounds of each search. A search is exhaustive if the budget allows.
pub(crate) const SEARCHES: [Bounds; 6] = [
    Bounds { nodes: 3, messages: 1, epochs: 3, crashes: 1 },
    Bounds { nodes: 3, messages: 2, epochs: 2, crashes: 1 },
    Bounds { nodes: 4, messages: 1, epochs: 2, crashes: 1 },
    Bounds { nodes: 4, messages: 1, epochs: 3, crashes: 1 },
    Bounds { nodes: 3, messages: 3, epochs: 2, crashes: 0 },
    Bounds { nodes: 4, messages: 2, epochs: 2, crashes: 1 },
];

/// The bounds within which the injected bugs are searched for.
pub(crate) const BUG_BOUNDS: Bounds = Bounds { nodes: 4, messages: 1, epochs: 3, crashes: 1 };

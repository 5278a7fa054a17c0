//! The heal of one slot: several lineages, written on both sides of a cut, become one again (`docs/explanation/replication.md`).
//!
//! This is a search of its own beside that of the terms (`crate::rules`), because it asks for something else: what people were
//! shown. It takes for granted what the other proves, so a lineage is a number here, and votes and numbers of terms are no part
//! of it. So both stay small enough to be searched to their ends.
//!
//! Not in it: which of two owners gives way (either may, so what holds does not depend on it); what somebody knows by the places of
//! frames and not by the names of publishes; a second cut. Whoever leaves an owner during a merge, and by a second cut becomes an
//! owner himself, may be given a message again.

mod failing;
mod flaw;
mod promise;
mod rules;
mod showing;
mod state;
mod words;

pub(crate) use flaw::Flaw;
pub(crate) use rules::{Bounds, Heal};

/// The bounds that are searched, each to its end if the budget allows.
pub(crate) const SEARCHES: [Bounds; 6] = [
    Bounds { nodes: 3, messages: 1, lineages: 3, crashes: 1 },
    Bounds { nodes: 3, messages: 2, lineages: 2, crashes: 1 },
    Bounds { nodes: 4, messages: 1, lineages: 2, crashes: 1 },
    Bounds { nodes: 4, messages: 1, lineages: 3, crashes: 1 },
    Bounds { nodes: 3, messages: 3, lineages: 2, crashes: 0 },
    Bounds { nodes: 4, messages: 2, lineages: 2, crashes: 1 },
];

/// Where the flaws are looked for.
pub(crate) const FLAWED: Bounds = Bounds { nodes: 4, messages: 1, lineages: 3, crashes: 1 };

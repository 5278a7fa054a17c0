//! Journeys: the steps that each user of an application takes, read from a scenario file.
//!
//! A journey has two parts. The *arrival* signs a user in and connects it during a ramp. The *activity* runs in each
//! hold, so that no user sends a probe before its group can receive it. Nested steps are stored as one flat list.

mod compile;
mod pick;
mod steps;
mod syntax;
mod table;
mod template;

use std::fmt;

use serde::{Deserialize, Serialize};

pub(crate) use self::compile::JourneyError;
pub(crate) use self::pick::{Origin, at};
pub(crate) use self::steps::{Action, Audience, Body, Fields, Http, Journey, Step};
pub(crate) use self::table::Table;
pub(crate) use self::template::{Json, Lookup, Variable, is_secret_key};

/// What a journey is compiled from. The coordinator sends it to each worker. It holds credentials, so `Debug` omits it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Source {
    /// The scenario file.
    pub(crate) text: String,
    /// The users' CSV file.
    pub(crate) table: Table,
    /// The number of users in a group.
    pub(crate) group: u32,
    /// Whether this is `loadtest try`, which prints each step and shortens the pauses.
    pub(crate) is_try: bool,
}

impl Source {
    /// Checks the steps and resolves their variables.
    pub(crate) fn compile(&self) -> Result<Journey, JourneyError> {
        compile::journey(&self.text, self.table.columns(), self.group)
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Source")
    }
}

#[cfg(test)]
mod tests;

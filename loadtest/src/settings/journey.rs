//! Loads the journey of a scenario with its users' file, and rejects the options that do not apply to it.

use std::path::Path;

use schemars::JsonSchema;
use serde::Serialize;

use super::error::UsageError;
use crate::client::Dialect;
use crate::scenario::Load;
use crate::scenario::journey::{Action, Journey, Source, Table};
use crate::util::input;

/// The largest group. One process holds all of its users.
const GROUP_MAX: u32 = 10_000;

/// The journey of a run. Its steps and users hold credentials, so a report omits them.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct JourneySettings {
    /// The number of users in a group.
    pub(crate) group: u32,
    #[serde(skip)]
    pub(crate) source: Source,
    #[serde(skip)]
    pub(crate) compiled: Journey,
}

impl JourneySettings {
    /// Reads the journey of the scenario `file`, if it has one, for at most `peak` users. It then sets the options of
    /// `load` that a journey implies.
    pub(super) fn read(file: &str, load: &mut Load, peak: u32) -> Result<Option<JourneySettings>, UsageError> {
        if load.journey.is_none() {
            let is_stray = load.users.is_some() || load.group.is_some();
            return if is_stray { Err(UsageError::Invalid("`users` and `group` need a `journey`")) } else { Ok(None) };
        }
        let invalid = |reason: String| UsageError::File { file: file.into(), reason };
        if let Some(option) = stray_option(load) {
            return Err(invalid(format!("`{option}` does not apply to a journey, whose steps define the load")));
        }
        let group = load.group.unwrap_or(1);
        if !(1..=GROUP_MAX).contains(&group) {
            return Err(invalid(format!("`group` must be from 1 to {GROUP_MAX}")));
        }
        let table = load.users.as_deref().map(|users| read_table(users, &load.text, peak)).transpose()?;
        let source = Source { text: load.text.clone(), table: table.unwrap_or_default(), group, is_try: false };
        let compiled = source.compile().map_err(|error| invalid(error.to_string()))?;
        (load.dialect, load.rate, load.payload) = (Some(Dialect::Journey), Some(0.0), load.payload.or(Some(0)));
        Ok(Some(JourneySettings { group, source, compiled }))
    }

    /// Whether a user opens a connection for a request beside those of its transport.
    pub(super) fn requests_while_connected(&self) -> bool {
        self.compiled.steps[self.compiled.connect..].iter().any(|step| matches!(step.action, Action::Request { .. }))
    }
}

fn read_table(file: &Path, scenario: &str, peak: u32) -> Result<Table, UsageError> {
    let invalid = |reason: String| UsageError::File { file: file.to_owned(), reason };
    let text = input::read_text(file).map_err(|error| {
        let format = if error.kind() == std::io::ErrorKind::InvalidData { ", in the CSV format" } else { "" };
        invalid(format!("{error}{format}"))
    })?;
    let table = Table::parse(&text, scenario).map_err(invalid)?;
    if table.columns().is_empty() {
        eprintln!("warning: the journey uses no column of {}, whose first row must name them", file.display());
    } else if table.row_count() < peak as usize {
        eprintln!("warning: {peak} users share the {} rows of {}", table.row_count(), file.display());
    }
    if let Some(column) = table.column_with_spaces() {
        eprintln!("warning: {}: a value of `{column}` begins or ends with a space, which is kept", file.display());
    }
    Ok(table)
}

/// An option that only publishers and members have.
fn stray_option(load: &Load) -> Option<&'static str> {
    let options = [
        ("dialect", load.dialect.is_some()),
        ("namespace", load.namespace.is_some()),
        ("auth", load.auth.is_some()),
        ("publishers", load.publishers.is_some()),
        ("publishers-join", load.publishers_join.is_some()),
        ("rate", load.rate.is_some()),
        ("outstanding", load.outstanding.is_some()),
        ("content", load.content.is_some()),
        ("binary", load.binary.is_some()),
        ("room", load.room.is_some()),
        ("rooms", load.rooms.is_some()),
        ("zipf", load.zipf.is_some()),
        ("history", load.history.is_some()),
        ("presence", load.presence.is_some()),
        ("slow", load.slow.is_some()),
    ];
    options.into_iter().find_map(|(name, is_set)| is_set.then_some(name))
}

//! Environment variables: which key a name sets, and what a value means.
//!
//! Invariants: a value gives the same result whether or not a shell removed its quotes, because `docker --env-file` and
//! Kubernetes pass them on; a name that resembles a known variable is reported.

use super::key::{self, KEYS, Key};
use super::value::unquoted;
use super::{Code, Origin, Problem, Raw, mistaken_variable};

const PREFIX: &str = "STARLING_";
/// A second variable for `cluster.zone`. Manifests use it because versions without that key ignore it.
const ZONE: &str = "STARLING_ZONE";

/// The key that a variable sets; `None` if the variable is not configuration.
///
/// # Errors
/// An error for an unknown key, or a warning for a variable that is ignored but was probably meant as configuration.
fn key_of(name: &str) -> Result<Option<&'static Key>, Problem> {
    if name == ZONE {
        return Ok(key::find(KEYS, "cluster.zone"));
    }
    let origin = Origin::Environment(name.to_owned());
    let Some(rest) = name.strip_prefix(PREFIX).filter(|rest| rest.contains("__")) else {
        let warning = |hint| Problem::new(Code::Ignored, format!("the variable {name} is ignored")).hint(hint);
        return mistaken_variable::hint(name).map(warning).map_or(Ok(None), Err);
    };
    let path = rest.replace("__", ".").to_lowercase();
    let hint = if let Some(table) = KEYS.iter().find(|key| key.repeats && path.starts_with(key.path)) {
        Some(format!("[[{}]] is written in the file only", table.path))
    } else if let Some(key) = key::find(KEYS, &path) {
        return Ok(Some(key));
    } else if let Some(key) = mistaken_variable::resembled(name) {
        Some(format!("did you mean {}?", key.variable()))
    } else {
        key::suggestion(KEYS, &path).map(|nearest| format!("did you mean \"{nearest}\"?"))
    };
    Err(Problem { hint, ..Problem::new(Code::UnknownKey, format!("unknown key \"{path}\"")).at(Some(&origin)) })
}

/// Returns the key that a variable sets, and its value. `None` if the variable is not configuration or is empty, which
/// is how deployment templates write "not set".
///
/// # Errors
/// As [`key_of`], or the value accidentally includes a comment or further lines of an environment file.
pub(super) fn read(name: &str, value: &str) -> Result<Option<(&'static Key, Raw)>, Problem> {
    let Some(key) = key_of(name)? else { return Ok(None) };
    let value = value.trim();
    let is_quoted = unquoted(value) != value;
    // A list may span lines, as a YAML block writes it: each line but the last then ends in a comma.
    let continues = |line: &str| line.trim_end().ends_with(',');
    let mut lines = value.split(['\r', '\n']).filter(|line| !line.trim().is_empty()).rev().skip(1);
    let (found, hint) = if !lines.all(continues) && list_of(value).is_none() {
        ("a line break", "check the line ends of the file that sets it")
    } else if !is_quoted && value.split_whitespace().any(|word| word.starts_with('#')) {
        ("a comment", "move it to a line of its own, or put the value in quotes")
    } else {
        return Ok(value_of(unquoted(value)).map(|raw| (key, raw)));
    };
    // The message leaves the value out, since further lines can hold secrets of other programs.
    let problem = Problem::new(Code::Value, format!("the value of \"{}\" contains {found}", key.path));
    Err(problem.at(Some(&Origin::Environment(name.to_owned()))).hint(hint))
}

fn value_of(text: &str) -> Option<Raw> {
    if text.is_empty() {
        return None;
    }
    // Text that does not parse as a list is a single value, such as an IPv6 address, which also begins with a bracket.
    let list = if text.starts_with(['"', '\'']) { list_of(&format!("[{text}]")) } else { list_of(text) };
    Some(list.map_or_else(|| Raw::Word(text.to_owned()), Raw::List))
}

/// Splits at commas, and drops the space and the quotes around each item.
pub(super) fn items_of(text: &str) -> impl Iterator<Item = &str> {
    let is_padding = |letter: char| letter.is_whitespace() || "\"'".contains(letter);
    text.split(',').map(move |item| item.trim_matches(is_padding)).filter(|item| !item.is_empty())
}

/// A list of strings as TOML and JSON write it.
fn list_of(text: &str) -> Option<Vec<String>> {
    text.parse::<toml::Value>().ok()?.try_into().ok()
}

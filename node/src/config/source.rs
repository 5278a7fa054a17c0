//! The sources of configuration values: a TOML file, the environment, flags and an embedding program's overrides. Later
//! sources take precedence.
//!
//! Invariants: reading has no side effects. Every accepted value has an origin. An invalid value leaves its key
//! unchanged and adds one problem.

use std::io::Read;

use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

use super::key::{self, Diagnostics, Entry, KEYS};
use super::value::{Node, Raw, Table};
use super::{Code, NodeConfig, Origin, Problem, encoding, environment, mistaken_variable};

/// All inputs from which a configuration is loaded.
#[derive(Clone, Debug)]
pub struct Sources {
    /// The configuration file, if one was named.
    pub file: Option<File>,
    /// Environment variables. A variable with the prefix `STARLING_` and a `__` sets a key. A key's variable with the
    /// wrong separators or case is an error. Other variables are ignored, with a warning if they resemble a key's
    /// variable.
    pub environment: Vec<(String, String)>,
    /// Flags that were given.
    pub flags: Vec<Flag>,
    /// Properties of the host.
    pub facts: HostInfo,
}

/// The result of reading a configuration file.
#[derive(Clone, Debug)]
pub struct File {
    /// The file name as given.
    pub name: String,
    /// The file's text, or why it could not be read.
    pub text: Result<String, String>,
}

/// Maximum size of a configuration file. A larger file was probably named by mistake.
const FILE_BYTES_MAX: u64 = 1 << 20;

impl File {
    /// Reads the named file. A failure is recorded in `text`.
    pub fn read(name: String) -> File {
        let mut bytes = Vec::new();
        let read = std::fs::File::open(&name).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
        let text = match read {
            Ok(length) if length as u64 > FILE_BYTES_MAX => Err("larger than 1 MiB".to_owned()),
            Ok(_) => encoding::decode(&bytes),
            Err(error) => Err(error.to_string()),
        };
        File { name, text }
    }
}

impl Sources {
    /// The sources of a test: a file with this text, if any, and nothing else.
    #[cfg(test)]
    pub(crate) fn of_text(text: Option<&str>) -> Sources {
        let file = text.map(|text| File { name: "test".to_owned(), text: Ok(text.to_owned()) });
        let facts = HostInfo { host_name: "test".to_owned(), cores: 1 };
        Sources { file, environment: Vec::new(), flags: Vec::new(), facts }
    }

    /// The value of a variable, unless it is empty.
    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        self.environment.iter().find(|(found, value)| found == name && !value.is_empty()).map(|(_, value)| &**value)
    }

    /// Returns the same sources with the file read again.
    pub(crate) fn reread(&self) -> Sources {
        Sources { file: self.file.as_ref().map(|file| File::read(file.name.clone())), ..self.clone() }
    }
}

/// A command line flag that sets a key.
#[derive(Clone, Debug)]
pub struct Flag {
    /// The flag, for example `--listen`.
    pub name: &'static str,
    /// The path of the configuration key that the flag sets.
    pub path: &'static str,
    /// The flag's value.
    pub raw: Raw,
}

/// Properties of the host from which defaults are derived.
#[derive(Clone, Debug)]
pub struct HostInfo {
    /// The host name.
    pub host_name: String,
    /// Usable cores, at least 1.
    pub cores: usize,
}

/// Applies all sources to `config`. Returns `false` if a TOML text could not be read, so that its values are unknown.
pub(super) fn apply(
    sources: &Sources,
    overrides: &str,
    config: &mut NodeConfig,
    diagnostics: &mut Diagnostics,
) -> bool {
    let readable = sources.file.as_ref().is_none_or(|file| read_file(file, config, diagnostics));
    read_environment(&sources.environment, config, diagnostics);
    for flag in &sources.flags {
        let origin = Origin::Flag(flag.name);
        if let Some(key) = key::find(KEYS, flag.path) {
            (key.set)(config, &Entry { path: key.path.to_owned(), raw: flag.raw.clone(), origin }, diagnostics);
        }
    }
    let overrides = File { name: "overrides".to_owned(), text: Ok(overrides.to_owned()) };
    read_file(&overrides, config, diagnostics) && readable
}

fn read_environment(variables: &[(String, String)], config: &mut NodeConfig, diagnostics: &mut Diagnostics) {
    for (name, value) in variables {
        if let Some(problem) = mistaken_variable::misspelt(name, value, variables) {
            diagnostics.problems.push(problem);
            continue;
        }
        match environment::read(name, value) {
            Ok(Some((key, raw))) => {
                let origin = Origin::Environment(name.clone());
                (key.set)(config, &Entry { path: key.path.to_owned(), raw, origin }, diagnostics);
            }
            Ok(None) => {}
            Err(problem) => diagnostics.problems.push(problem),
        }
    }
}

fn read_file(file: &File, config: &mut NodeConfig, diagnostics: &mut Diagnostics) -> bool {
    let text = match &file.text {
        Ok(text) => text,
        Err(reason) => {
            diagnostics.problems.push(Problem::new(Code::Unreadable, format!("cannot read {}: {reason}", file.name)));
            return false;
        }
    };
    let origin = |offset: usize| position(&file.name, text, offset);
    let (table, errors) = DeTable::parse_recoverable(text);
    // Report only the first syntax error. Later ones mostly result from it.
    let first = errors.iter().min_by_key(|error| error.span().map_or(0, |span| span.start));
    if let Some(error) = first {
        let origin = error.span().map(|span| origin(span.start));
        let message = format!("not TOML: {}", error.message());
        let line = origin.as_ref().and_then(|origin| text.lines().nth(origin.place().0.saturating_sub(1)));
        let hint = line.and_then(encoding::lookalike);
        diagnostics.problems.push(Problem { hint, ..Problem::new(Code::Syntax, message).at(origin.as_ref()) });
        return false;
    }
    let earlier = diagnostics.problems.len();
    diagnostics.read_table(config, KEYS, ("", ""), &nodes(table.get_ref(), &origin));
    // The parser sorts keys by name. Report problems in line order instead.
    diagnostics.problems[earlier..].sort_by_key(|problem| problem.origin.as_ref().map_or((0, 0), Origin::place));
    true
}

fn nodes(table: &DeTable<'_>, origin: &dyn Fn(usize) -> Origin) -> Vec<Node> {
    let node = |(name, value): (&Spanned<DeString<'_>>, &Spanned<DeValue<'_>>)| Node {
        name: name.get_ref().to_string(),
        origin: origin(name.span().start),
        raw: raw(value, origin),
    };
    table.iter().map(node).collect()
}

fn raw(value: &Spanned<DeValue<'_>>, origin: &dyn Fn(usize) -> Origin) -> Raw {
    match value.get_ref() {
        DeValue::String(text) => Raw::Text(text.to_string()),
        DeValue::Boolean(value) => Raw::Bool(*value),
        DeValue::Integer(number) => {
            i64::from_str_radix(number.as_str(), number.radix()).map_or(Raw::Other("a huge number"), Raw::Integer)
        }
        DeValue::Array(items) => {
            let texts: Option<_> = items.iter().map(|item| item.get_ref().as_str().map(str::to_owned)).collect();
            let table = |item: &Spanned<DeValue<'_>>| {
                let nodes = nodes(item.get_ref().as_table()?, origin);
                Some(Table { origin: origin(item.span().start), nodes })
            };
            let tables = || items.iter().map(table).collect::<Option<_>>();
            texts
                .map(Raw::List)
                .or_else(|| tables().map(Raw::Tables))
                .unwrap_or(Raw::Other("a list with other things than text"))
        }
        DeValue::Float(_) => Raw::Other("a fraction"),
        DeValue::Datetime(_) => Raw::Other("a date"),
        DeValue::Table(table) => Raw::Table(nodes(table, origin)),
    }
}

fn position(name: &str, text: &str, offset: usize) -> Origin {
    let before = text.get(..offset).unwrap_or(text);
    let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
    Origin::File {
        name: name.to_owned(),
        line: before.matches('\n').count() + 1,
        column: before.get(line_start..).unwrap_or_default().chars().count() + 1,
    }
}

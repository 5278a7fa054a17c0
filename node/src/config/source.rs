//! Where values come from: a TOML file, the environment, flags; each later source wins.
//!
//! Invariants: reading has no effect outside the arguments; every value that is taken has an origin; a value that cannot
//! be taken leaves the key as it was and adds one problem.

use std::io::Read;

use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

use super::key::{self, Entry, KEYS, Notes};
use super::value::{Node, Raw, Table};
use super::{Code, Config, Origin, Problem, encoding, environment};

/// Everything a configuration is made from.
#[derive(Clone, Debug)]
pub struct Sources {
    /// The configuration file, if one was named.
    pub file: Option<File>,
    /// Environment variables that are configuration: `STARLING_` with a `__`. Others are ignored, with a warning if they
    /// resemble one.
    pub environment: Vec<(String, String)>,
    /// Flags that were given.
    pub flags: Vec<Flag>,
    /// What the machine says about itself.
    pub facts: Facts,
}

/// A configuration file that was read, or could not be.
#[derive(Clone, Debug)]
pub struct File {
    /// Its name as given.
    pub name: String,
    /// Its text, or why there is none.
    pub text: Result<String, String>,
}

/// A configuration file is written by people: whatever is larger is the wrong file.
const FILE_BYTES_MAX: u64 = 1 << 20;

impl File {
    /// Reads the file of this name, as far as it can be.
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
        let facts = Facts { host_name: "test".to_owned(), cores: 1 };
        Sources { file, environment: Vec::new(), flags: Vec::new(), facts }
    }

    /// The same with what the file holds now.
    pub(crate) fn again(&self) -> Sources {
        Sources { file: self.file.as_ref().map(|file| File::read(file.name.clone())), ..self.clone() }
    }
}

/// A command line flag that sets a key.
#[derive(Clone, Debug)]
pub struct Flag {
    /// The flag, for example `--listen`.
    pub name: &'static str,
    /// The key it sets.
    pub path: &'static str,
    /// Its value.
    pub raw: Raw,
}

/// Facts that defaults are made from.
#[derive(Clone, Debug)]
pub struct Facts {
    /// The host name.
    pub host_name: String,
    /// Usable cores, at least 1.
    pub cores: usize,
}

/// Sets in `config` whatever the sources say. False if the file could not be read, so that its values are unknown.
pub(super) fn apply(sources: &Sources, config: &mut Config, notes: &mut Notes) -> bool {
    let readable = sources.file.as_ref().is_none_or(|file| read_file(file, config, notes));
    read_environment(&sources.environment, config, notes);
    for flag in &sources.flags {
        let origin = Origin::Flag(flag.name);
        if let Some(key) = key::find(KEYS, flag.path) {
            (key.set)(config, &Entry { path: key.path.to_owned(), raw: flag.raw.clone(), origin }, notes);
        }
    }
    readable
}

fn read_environment(variables: &[(String, String)], config: &mut Config, notes: &mut Notes) {
    for (name, value) in variables {
        match environment::read(name, value) {
            Ok(Some((key, raw))) => {
                let origin = Origin::Environment(name.clone());
                (key.set)(config, &Entry { path: key.path.to_owned(), raw, origin }, notes);
            }
            Ok(None) => {}
            Err(problem) => notes.problems.push(problem),
        }
    }
}

fn read_file(file: &File, config: &mut Config, notes: &mut Notes) -> bool {
    let text = match &file.text {
        Ok(text) => text,
        Err(reason) => {
            notes.problems.push(Problem::new(Code::Unreadable, format!("cannot read {}: {reason}", file.name)));
            return false;
        }
    };
    let origin = |offset: usize| position(&file.name, text, offset);
    let (table, errors) = DeTable::parse_recoverable(text);
    // Only the first: what follows is mostly the parser's own confusion.
    let first = errors.iter().min_by_key(|error| error.span().map_or(0, |span| span.start));
    if let Some(error) = first {
        let origin = error.span().map(|span| origin(span.start));
        let message = format!("not TOML: {}", error.message());
        let line = origin.as_ref().and_then(|origin| text.lines().nth(origin.place().0.saturating_sub(1)));
        let hint = line.and_then(encoding::lookalike);
        notes.problems.push(Problem { hint, ..Problem::new(Code::Syntax, message).at(origin.as_ref()) });
        return false;
    }
    notes.read_table(config, KEYS, ("", ""), &nodes(table.get_ref(), &origin));
    // The parser sorts by name, people read by line.
    notes.problems.sort_by_key(|problem| problem.origin.as_ref().map_or((0, 0), Origin::place));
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

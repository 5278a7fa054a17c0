//! Sets keys from raw values, and records the origin of each value and every problem.

use std::collections::BTreeMap;

use super::{KEYS, Key, Row, find, is_section, suggestion};
use crate::config::{
    CheckRun, Code, Launch, Origin, Problem,
    value::{Node, Raw, Setting},
};

/// A raw value with its key path and origin.
pub(in crate::config) struct Entry {
    /// The key path, with row indexes for repeated tables: `namespace[0].allow_join`.
    pub(in crate::config) path: String,
    pub(in crate::config) raw: Raw,
    pub(in crate::config) origin: Origin,
}

/// The origins and problems collected while reading.
pub(in crate::config) struct Diagnostics {
    pub(in crate::config) origins: BTreeMap<String, Origin>,
    pub(in crate::config) problems: Vec<Problem>,
    /// Whether this is `starling check`, which skips certain keys when it reads TOML.
    is_check: bool,
}

impl Diagnostics {
    pub(in crate::config) fn new(launch: Option<&Launch>) -> Diagnostics {
        let is_check = launch.is_some_and(|launch| launch.check.is_some());
        Diagnostics { origins: BTreeMap::new(), problems: Vec::new(), is_check }
    }

    /// Parses an entry into `value`, or records a problem.
    pub(in crate::config) fn set<V: Setting>(&mut self, value: &mut V, entry: &Entry) {
        match V::read(&entry.raw) {
            Ok(read) => *value = read,
            Err(expected) => {
                self.refuse(entry, format!("\"{}\" {expected}, found {}", entry.path, entry.raw), None);
            }
        }
        self.origins.insert(entry.path.clone(), entry.origin.clone());
    }

    /// Reads the rows of a repeated table, which replace those of an earlier source.
    pub(in crate::config) fn set_rows<R: Row>(&mut self, rows: &mut Vec<R>, entry: &Entry) {
        let path = &entry.path;
        if let Raw::Tables(tables) = &entry.raw {
            let row_prefix = format!("{path}[");
            self.origins.retain(|path, _| !path.starts_with(&row_prefix));
            rows.clear();
            for (number, table) in tables.iter().enumerate() {
                let mut row = R::default();
                self.read_table(&mut row, R::KEYS, (&format!("{path}[{number}]."), ""), &table.nodes);
                self.origins.insert(format!("{path}[{number}]"), table.origin.clone());
                rows.push(row);
            }
        } else {
            let hint = format!("write [[{path}]]");
            self.refuse(entry, format!("\"{path}\" is a table that repeats, found {}", entry.raw), Some(hint));
        }
        self.origins.insert(path.clone(), entry.origin.clone());
    }

    /// Reads a TOML table. `base.0` is the path of the enclosing row in the file, and `base.1` the table's key prefix
    /// within that row.
    pub(in crate::config) fn read_table<T>(
        &mut self,
        target: &mut T,
        keys: &'static [Key<T>],
        base: (&str, &str),
        nodes: &[Node],
    ) {
        let (above, within) = base;
        for Node { name, origin, raw } in nodes {
            let name = format!("{within}{name}");
            let entry = Entry { path: format!("{above}{name}"), raw: raw.clone(), origin: origin.clone() };
            if let Some(key) = find(keys, &name) {
                if !(self.is_check && CheckRun::ignores_key(&entry.path)) {
                    (key.set)(target, &entry, self);
                }
            } else if !is_section(keys, &name) {
                self.problems.push(unknown(keys, above, &name, origin));
            } else if let Raw::Table(nodes) = raw {
                self.read_table(target, keys, (above, &format!("{name}.")), nodes);
            } else {
                let hint = format!("write [{}]", entry.path);
                self.refuse(&entry, format!("\"{}\" is a section, found {raw}", entry.path), Some(hint));
            }
        }
    }

    fn refuse(&mut self, entry: &Entry, message: String, hint: Option<String>) {
        self.problems.push(Problem { hint, ..Problem::new(Code::Value, message).at(Some(&entry.origin)) });
    }
}

fn unknown<T>(keys: &[Key<T>], above: &str, name: &str, origin: &Origin) -> Problem {
    let problem = Problem::new(Code::UnknownKey, format!("unknown key \"{above}{name}\"")).at(Some(origin));
    match suggestion(keys, name) {
        Some(nearest) => problem.hint(format!("did you mean \"{nearest}\"?")),
        None if is_section(KEYS, name.rsplit('.').next().unwrap_or(name)) => {
            problem.hint("a line belongs to the table header above it: move this one to the top of the file")
        }
        None => problem,
    }
}

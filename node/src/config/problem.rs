//! Configuration errors and warnings, each printed as one line.
//!
//! Invariants: a node starts despite warnings, but not with errors. A code never changes its meaning. A printed problem
//! has no line break, whatever the input.

use std::fmt;

/// Where a value was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The configuration file; line and column count from 1.
    File {
        /// The file name as the operator gave it.
        name: String,
        /// Line of the key.
        line: usize,
        /// Column of the key, in characters.
        column: usize,
    },
    /// An environment variable, by name.
    Environment(String),
    /// A command line flag, by name.
    Flag(&'static str),
}

impl Origin {
    /// The line and column in the file. Other origins sort first, as `(0, 0)`.
    pub(super) fn place(&self) -> (usize, usize) {
        match self {
            Origin::File { line, column, .. } => (*line, *column),
            Origin::Environment(_) | Origin::Flag(_) => (0, 0),
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::File { name, line, column } => write!(f, "{name}:{line}:{column}"),
            Origin::Environment(name) => write!(f, "environment {name}"),
            Origin::Flag(name) => write!(f, "flag {name}"),
        }
    }
}

/// The kind of a configuration problem. Its printed code is stable, so that people can search for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Code {
    /// The file could not be read.
    Unreadable,
    /// The file is not TOML.
    Syntax,
    /// A value has the wrong type or cannot be parsed.
    Value,
    /// A value is outside its bounds.
    Range,
    /// No such key in this version.
    UnknownKey,
    /// The configuration would expose the node to the public without an explicit opt-in.
    Unsafe,
    /// Two settings conflict, or one requires another.
    Conflict,
    /// The cluster settings are unusable.
    Cluster,
    /// The TLS certificate or its key is unusable.
    Tls,
    /// A key file is unusable.
    Key,
    /// Warning: a secret file is readable by every user of this machine.
    Readable,
    /// Warning: a file or a variable looks like configuration but is not read.
    Ignored,
}

impl Code {
    /// The code as printed.
    pub fn as_str(self) -> &'static str {
        match self {
            Code::Unreadable => "C010",
            Code::Syntax => "C011",
            Code::Value => "C012",
            Code::Range => "C013",
            Code::UnknownKey => "C014",
            Code::Unsafe => "C020",
            Code::Conflict => "C021",
            Code::Cluster => "C022",
            Code::Tls => "C023",
            Code::Key => "C024",
            Code::Readable => "C030",
            Code::Ignored => "C031",
        }
    }

    /// Whether this is a warning, which does not prevent the node from starting.
    pub fn is_warning(self) -> bool {
        matches!(self, Code::Readable | Code::Ignored)
    }

    fn severity(self) -> &'static str {
        if self.is_warning() { "warning" } else { "error" }
    }
}

/// One configuration error or warning. `Display` gives the line to print.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Problem {
    /// The kind of problem.
    pub code: Code,
    /// The description of the problem.
    pub message: String,
    /// Where the value was set; `None` if it was not set.
    pub origin: Option<Origin>,
    /// A suggested fix.
    pub hint: Option<String>,
}

impl Problem {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Problem {
        Problem { code, message: message.into(), origin: None, hint: None }
    }

    pub(super) fn at(mut self, origin: Option<&Origin>) -> Problem {
        self.origin = origin.cloned();
        self
    }

    /// The problem as JSON: `{severity, code, message, at, hint}`. Absent fields are null.
    pub fn to_json(&self) -> serde_json::Value {
        let Problem { code, message, origin, hint } = self;
        let at = origin.as_ref().map(ToString::to_string);
        serde_json::json!({
            "severity": code.severity(), "code": code.as_str(), "message": message, "at": at, "hint": hint
        })
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Problem {
        self.hint = Some(hint.into());
        self
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut line = format!("{}[{}]: {}", self.code.severity(), self.code.as_str(), self.message);
        if let Some(origin) = &self.origin {
            line += &format!(" at {origin}");
        }
        if let Some(hint) = &self.hint {
            line += &format!(" ({hint})");
        }
        // Names and values are external input. A line break in one would forge a second problem.
        for c in line.chars() {
            if c.is_control() { write!(f, "{}", c.escape_default())? } else { write!(f, "{c}")? }
        }
        Ok(())
    }
}

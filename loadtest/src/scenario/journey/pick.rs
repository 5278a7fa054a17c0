//! Selects the part of a response, an ack or an event that a step saves.

use std::fmt;

use regex_lite::Regex;
use serde_json::Value;

const FORMS: &str = "a saved value is a path such as \"0.id\", or a table with `path`, `header` or `cookie`, and \
                     optionally `pattern`";

/// A place in a reply, and optionally a pattern for a part of its text.
#[derive(Clone, Debug)]
pub(crate) struct Pick {
    origin: Origin,
    pattern: Option<Regex>,
}

/// A place in a reply.
#[derive(Clone, Debug)]
pub(crate) enum Origin {
    /// A path for [`at`].
    Path(String),
    Header(String),
    Cookie(String),
}

impl Pick {
    pub(super) fn parse(written: &toml::Value) -> Result<Pick, String> {
        if let Some(path) = written.as_str() {
            return Ok(Pick { origin: Origin::Path(path.to_owned()), pattern: None });
        }
        let (mut origin, mut pattern) = (None, None);
        for (key, value) in written.as_table().ok_or(FORMS)? {
            let text = value.as_str().ok_or(FORMS)?.to_owned();
            match (key.as_str(), &origin) {
                ("path", None) => origin = Some(Origin::Path(text)),
                ("header", None) => origin = Some(Origin::Header(text)),
                ("cookie", None) => origin = Some(Origin::Cookie(text)),
                ("pattern", _) => pattern = Some(Regex::new(&text).map_err(|error| format!("`pattern`: {error}"))?),
                _ => return Err(FORMS.to_owned()),
            }
        }
        Ok(Pick { origin: origin.unwrap_or(Origin::Path(String::new())), pattern })
    }

    /// The value that `read` finds at the place. With a pattern, it is the first group, or else the whole match.
    pub(crate) fn take(&self, read: impl FnOnce(&Origin) -> Option<Value>) -> Result<Value, String> {
        let value = read(&self.origin).ok_or_else(|| format!("the reply has no {}", self.origin))?;
        let Some(pattern) = &self.pattern else { return Ok(value) };
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let found = pattern.captures(&text).and_then(|groups| groups.get(1).or(groups.get(0)));
        found.map(|part| part.as_str().into()).ok_or_else(|| format!("the reply has no match for `{pattern}`"))
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Path(path) => write!(f, "`{path}`"),
            Origin::Header(name) => write!(f, "header `{name}`"),
            Origin::Cookie(name) => write!(f, "cookie `{name}`"),
        }
    }
}

/// The value at a path of keys and list positions, such as `0.rooms.2`. The empty path is the whole value.
pub(crate) fn at<'a>(value: &'a Value, path: &str) -> Option<&'a Value> {
    path.split_terminator('.').try_fold(value, |value, key| match value.as_array() {
        Some(items) => items.get(key.parse::<usize>().ok()?),
        None => value.get(key),
    })
}

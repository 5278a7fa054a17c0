//! The patterns for event names and URL paths in the rules of `workers.route_by`.

use std::fmt;

/// An event's name. A final `*` matches any rest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EventPattern(String);

impl EventPattern {
    pub(super) fn new(text: &str) -> EventPattern {
        EventPattern(text.to_owned())
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        self.0.strip_suffix('*').map_or(self.0 == name, |prefix| name.starts_with(prefix))
    }
}

impl fmt::Display for EventPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A URL's path, in which `*` and `:NAME` each match one segment. Letter case and empty segments do not matter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PathPattern {
    segments: Vec<String>,
    /// The index of the segment that is the routing key.
    key: Option<usize>,
}

impl PathPattern {
    pub(super) fn new(text: &str) -> Option<PathPattern> {
        let is_path = text.starts_with('/') && !text.contains(['?', '#', ' ', '{', '<']);
        is_path.then(|| PathPattern { segments: segments(text).map(str::to_owned).collect(), key: None })
    }

    /// The key is the segment `:key`, or else the only one that has a name.
    pub(super) fn with_key(text: &str) -> Option<PathPattern> {
        let pattern = PathPattern::new(text)?;
        let named = Vec::from_iter(pattern.segments.iter().enumerate().filter(|(_, it)| it.starts_with(':')));
        let (key, _) = *named.iter().find(|(_, name)| named.len() == 1 || name.eq_ignore_ascii_case(":key"))?;
        Some(PathPattern { key: Some(key), ..pattern })
    }

    pub(crate) fn matches(&self, path: &str) -> bool {
        self.starts(path) && segments(path).count() == self.segments.len()
    }

    /// The key in a path, still percent-encoded. The path may go on after the pattern, unless the pattern has no fixed
    /// segment: `/:key` would otherwise find a key in `/assets/app.js`.
    pub(crate) fn key<'a>(&self, path: &'a str) -> Option<&'a str> {
        let is_open = self.segments.iter().all(|segment| is_wildcard(segment));
        let matches = if is_open { self.matches(path) } else { self.starts(path) };
        segments(path).nth(self.key?).filter(|_| matches)
    }

    fn starts(&self, path: &str) -> bool {
        let mut found = segments(path);
        let matches =
            |wanted: &String| found.next().is_some_and(|it| is_wildcard(wanted) || it.eq_ignore_ascii_case(wanted));
        self.segments.iter().all(matches)
    }
}

fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|segment| !segment.is_empty())
}

fn is_wildcard(segment: &str) -> bool {
    segment == "*" || segment.starts_with(':')
}

impl fmt::Display for PathPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/{}", self.segments.join("/"))
    }
}

//! `workers.route_by`: the part of a connection that selects its worker.

use std::fmt;

use super::value::{Raw, Setting, quote, text};

/// Where a connection's routing key comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RouteBy {
    Query(String),
    Cookie(String),
    Header(http::HeaderName),
    /// The namespace of its first CONNECT.
    Namespace,
}

impl Setting for RouteBy {
    fn read(raw: &Raw) -> Result<Self, String> {
        let text = text(raw).unwrap_or_default().trim();
        let (kind, name) = text.split_once(':').unwrap_or_default();
        let kind = kind.trim().to_ascii_lowercase();
        let parsed = match Some((kind.as_str(), name.trim())).filter(|(_, name)| !name.is_empty()) {
            Some(("query", name)) => Some(RouteBy::Query(name.to_owned())),
            Some(("cookie", name)) => Some(RouteBy::Cookie(name.to_owned())),
            Some(("header", name)) => name.parse().ok().map(RouteBy::Header),
            _ => text.eq_ignore_ascii_case("namespace").then_some(RouteBy::Namespace),
        };
        parsed.ok_or_else(|| r#"needs "query:NAME", "cookie:NAME", "header:NAME" or "namespace""#.to_owned())
    }

    fn literal(&self) -> String {
        quote(&self.to_string())
    }
}

impl fmt::Display for RouteBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RouteBy::Query(name) => write!(f, "query:{name}"),
            RouteBy::Cookie(name) => write!(f, "cookie:{name}"),
            RouteBy::Header(name) => write!(f, "header:{name}"),
            RouteBy::Namespace => f.write_str("namespace"),
        }
    }
}

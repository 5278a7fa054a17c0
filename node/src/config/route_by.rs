//! `workers.route_by`: the part of a connection that selects its worker.

use std::fmt;

use super::value::{Raw, Setting, enclosed_list, list, text};

const FORMS: &str = r#"needs "query:NAME", "cookie:NAME", "header:NAME", "namespace" or the empty list []"#;
/// Why an instance without `workers.route_by` does not linger, and what to set.
pub(crate) const NEEDED_TO_LINGER: &str = "lingering needs workers.route_by, because new clients would not share rooms or memory with those of the old process";
pub(crate) const HOW_TO_LINGER: &str = "start with the key that names a room, as in \
    STARLING_WORKERS__ROUTE_BY=query:game, or with STARLING_WORKERS__ROUTE_BY=[] if sockets share no state in a process";

/// The rules of `workers.route_by`, of which there is at most one. An empty list states that sockets share no state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RouteRules(Vec<RouteBy>);

impl RouteRules {
    pub(super) fn first(&self) -> Option<&RouteBy> {
        self.0.first()
    }
}

impl Setting for RouteRules {
    fn read(raw: &Raw) -> Result<Self, String> {
        let items = Vec::<String>::read(raw).map_err(|_| FORMS.to_owned())?;
        // An empty list permits lingering, so stray text such as "," must not count as one.
        if items.is_empty() && text(raw).is_some_and(|text| enclosed_list(text).is_none()) {
            return Err(FORMS.to_owned());
        }
        let rules: Vec<_> = items.iter().map(|item| RouteBy::parse(item)).collect::<Option<_>>().ok_or(FORMS)?;
        if rules.len() > 1 { Err("takes at most one rule".to_owned()) } else { Ok(RouteRules(rules)) }
    }

    fn literal(&self) -> String {
        list(&Vec::from_iter(self.0.iter().map(ToString::to_string)))
    }
}

/// Where a connection's routing key comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RouteBy {
    Query(String),
    Cookie(String),
    Header(http::HeaderName),
    /// The namespace of its first CONNECT.
    Namespace,
}

impl RouteBy {
    fn parse(text: &str) -> Option<RouteBy> {
        let (kind, name) = text.split_once(':').unwrap_or_default();
        let kind = kind.trim().to_ascii_lowercase();
        match Some((kind.as_str(), name.trim())).filter(|(_, name)| !name.is_empty()) {
            Some(("query", name)) => Some(RouteBy::Query(name.to_owned())),
            Some(("cookie", name)) => Some(RouteBy::Cookie(name.to_owned())),
            Some(("header", name)) => name.parse().ok().map(RouteBy::Header),
            _ => text.eq_ignore_ascii_case("namespace").then_some(RouteBy::Namespace),
        }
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

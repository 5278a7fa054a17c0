//! `workers.route_by`: the part of a connection that selects its worker.

use super::value::{Raw, Setting, quote, word};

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
        let text = word(raw).unwrap_or_default();
        let parts = text.split_once(':').map(|(kind, name)| (kind.trim(), name.trim()));
        let parsed = match parts.filter(|(_, name)| !name.is_empty()) {
            Some(("query", name)) => Some(RouteBy::Query(name.to_owned())),
            Some(("cookie", name)) => Some(RouteBy::Cookie(name.to_owned())),
            Some(("header", name)) => name.parse().ok().map(RouteBy::Header),
            _ => (text == "namespace").then_some(RouteBy::Namespace),
        };
        parsed.ok_or_else(|| r#"needs "query:NAME", "cookie:NAME", "header:NAME" or "namespace""#.to_owned())
    }

    fn literal(&self) -> String {
        quote(&match self {
            RouteBy::Query(name) => format!("query:{name}"),
            RouteBy::Cookie(name) => format!("cookie:{name}"),
            RouteBy::Header(name) => format!("header:{name}"),
            RouteBy::Namespace => "namespace".to_owned(),
        })
    }
}

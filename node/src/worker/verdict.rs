//! The content of the frames `ACCEPT` and `REFUSE`.

use std::collections::{BTreeMap, BTreeSet};

use http::{HeaderMap, StatusCode};
use serde::{Deserialize, Serialize};

/// A worker's decision about a client's handshake.
#[derive(Debug)]
pub(crate) enum Verdict {
    Accept(Acceptance),
    Refuse { status: StatusCode, headers: HeaderMap, body: String },
}

#[derive(Debug)]
pub(crate) struct Acceptance {
    /// Headers to add to the handshake response.
    pub(crate) headers: HeaderMap,
    /// What the application's middleware did with the handshake. `None` unless the node has requested this report,
    /// which it needs to move the session to another node. A worker that is too old never sends it.
    pub(crate) findings: Option<Findings>,
}

/// What the application's *guards*, such as middleware and `allowRequest`, did with a handshake request. Two nodes
/// compare it before a session moves between them. The default means that there are no guards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Findings {
    /// A hash of the properties that the application's middleware has left on the request.
    pub(crate) digest: String,
    /// A hash for each property of the request, which together cover the same as `digest`. A worker may omit them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) properties: Option<BTreeMap<String, String>>,
    /// Whether any middleware or other check of the application has seen the request.
    pub(crate) guarded: bool,
    /// Whether the request has passed a check that Socket.IO runs only once per session, such as `allowRequest`.
    pub(crate) once: bool,
    /// Whether the middleware has loaded the application's session that the request's cookie names. It is not sent to
    /// other nodes, because only this node uses it.
    #[serde(skip_serializing)]
    pub(crate) session: bool,
}

impl Findings {
    /// Removes the hashes of the request properties in `names`, so that they may differ between two nodes' runs of the
    /// middleware. Both nodes must remove them, or they still count as differences.
    pub(crate) fn ignoring(mut self, names: &[String]) -> Findings {
        if let Some(properties) = &mut self.properties {
            properties.retain(|name, _| !names.contains(name));
        }
        self
    }

    /// Whether the middleware of two workers had the same result for a handshake. The `session` flag is not compared,
    /// because the hashes of the request's properties already include the loaded session.
    pub(crate) fn agree_with(&self, other: &Findings) -> bool {
        let has_same_properties = self.properties.is_some() && self.properties == other.properties;
        (self.guarded, self.once) == (other.guarded, other.once) && (self.digest == other.digest || has_same_properties)
    }

    /// The names of the request properties that differ between two workers, or that only one has. Empty unless both
    /// workers have listed their properties.
    pub(crate) fn differences<'a>(&'a self, other: &'a Findings) -> BTreeSet<&'a str> {
        let (Some(own), Some(others)) = (&self.properties, &other.properties) else { return BTreeSet::new() };
        own.keys().chain(others.keys()).filter(|name| own.get(*name) != others.get(*name)).map(String::as_str).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(digest: &str, properties: &[(&str, &str)]) -> Findings {
        let properties = properties.iter().map(|&(name, digest)| (name.to_owned(), digest.to_owned())).collect();
        Findings { digest: digest.to_owned(), properties: Some(properties), guarded: true, ..Findings::default() }
    }

    #[test]
    fn a_property_may_differ_only_if_both_sides_ignore_it() {
        let ignored = ["id".to_owned()];
        let first = findings("a", &[("id", "1"), ("user", "ann")]).ignoring(&ignored);
        let second = findings("b", &[("id", "2"), ("user", "ann")]);
        assert!(!first.agree_with(&second));
        assert_eq!(first.differences(&second), BTreeSet::from(["id"]));
        assert!(first.agree_with(&second.ignoring(&ignored)));

        let guest = findings("c", &[("id", "3")]).ignoring(&ignored);
        assert!(!first.agree_with(&guest));
        assert_eq!(guest.differences(&first), BTreeSet::from(["user"]));
    }

    #[test]
    fn without_properties_the_digest_decides() {
        let whole = |digest: &str| Findings { properties: None, ..findings(digest, &[]) };
        let listed = findings("a", &[("id", "1")]).ignoring(&["id".to_owned()]);
        assert!(listed.agree_with(&whole("a")));
        assert!(!listed.agree_with(&whole("b")));
        assert!(!whole("a").agree_with(&whole("b")));
        assert!(listed.differences(&whole("b")).is_empty());
    }
}

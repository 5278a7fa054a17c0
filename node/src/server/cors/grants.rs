//! Repeats the CORS headers of the application's handshakes on the polls that follow, which it does not see.
//!
//! A poll needs a session id, which a page has only if it could read a handshake's response. These headers therefore
//! guard nothing, and where they are unknown the poll's origin is allowed.
//!
//! Invariant: one client's handshake never narrows the headers that other clients of its origin need.

use std::collections::HashMap;

use http::{HeaderMap, HeaderName, HeaderValue, header};
use parking_lot::Mutex;

const ORIGINS_MAX: usize = 1_024;
/// The most bytes of one origin and its headers.
const GRANT_BYTES_MAX: usize = 2_048;

type Grant = Vec<(HeaderName, HeaderValue)>;

#[derive(Default)]
pub(crate) struct Grants(Mutex<Table>);

#[derive(Default)]
struct Table {
    by_origin: HashMap<Box<[u8]>, Grant>,
    /// Whether this node has opened a session whose headers are not in the table.
    is_incomplete: bool,
}

impl Grants {
    /// Records the response to a handshake, or with `None` that the application has not decided about its CORS.
    pub(in crate::server) fn record(&self, origin: Option<&HeaderValue>, response: Option<&HeaderMap>) {
        let headers = response.into_iter().flatten().filter(|(name, _)| is_cors(name));
        let grant: Grant = headers.map(|(name, value)| (name.clone(), value.clone())).collect();
        let bytes: usize = grant.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        let (origin, mut table) = (key(origin), self.0.lock());
        let earlier = table.by_origin.get(origin).map(breadth);
        let is_full = earlier.is_none() && table.by_origin.len() == ORIGINS_MAX;
        if response.is_none() || is_full || origin.len() + bytes > GRANT_BYTES_MAX {
            table.is_incomplete = true;
        } else if earlier <= Some(breadth(&grant)) {
            table.by_origin.insert(origin.into(), grant);
        }
    }

    /// Adds the headers to a response of the node's own. `is_remote` is set if another node has opened the session.
    pub(in crate::server) fn apply(&self, origin: Option<&HeaderValue>, is_remote: bool, response: &mut HeaderMap) {
        let table = self.0.lock();
        let grant = table.by_origin.get(key(origin));
        for (name, value) in grant.into_iter().flatten() {
            response.append(name, value.clone());
        }
        if let Some(origin) = origin
            && (is_remote || table.is_incomplete)
            && !response.contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN)
        {
            response.append(header::VARY, HeaderValue::from_static("Origin"));
            super::allow_origin(origin, response);
        }
    }
}

fn key(origin: Option<&HeaderValue>) -> &[u8] {
    origin.map_or(&[], HeaderValue::as_bytes)
}

fn is_cors(name: &HeaderName) -> bool {
    name == header::VARY || name.as_str().starts_with("access-control-")
}

fn breadth(grant: &Grant) -> [bool; 2] {
    [header::ACCESS_CONTROL_ALLOW_ORIGIN, header::ACCESS_CONTROL_ALLOW_CREDENTIALS]
        .map(|wanted| grant.iter().any(|(name, _)| *name == wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    static FRONT: HeaderValue = HeaderValue::from_static("https://front.example");

    fn polled(grants: &Grants, is_remote: bool) -> HeaderMap {
        let mut response = HeaderMap::new();
        grants.apply(Some(&FRONT), is_remote, &mut response);
        response
    }

    #[test]
    fn a_poll_gets_the_widest_cors_headers_of_its_origin_and_no_others() {
        let grants = Grants::default();
        let any = HeaderMap::from_iter([(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"))]);
        let mut with_cookie = any.clone();
        with_cookie.insert(header::SET_COOKIE, HeaderValue::from_static("a=1"));
        grants.record(Some(&FRONT), Some(&with_cookie));
        grants.record(Some(&FRONT), Some(&HeaderMap::new()));
        assert_eq!(polled(&grants, false), any);
    }

    #[test]
    fn an_unknown_origin_is_allowed_only_if_its_handshake_may_be_missing() {
        let grants = Grants::default();
        assert!(polled(&grants, false).is_empty());
        assert_eq!(polled(&grants, true)[header::ACCESS_CONTROL_ALLOW_ORIGIN], FRONT);
        for number in 0..=ORIGINS_MAX {
            grants.record(Some(&number.into()), Some(&HeaderMap::new()));
        }
        assert_eq!(grants.0.lock().by_origin.len(), ORIGINS_MAX);
        assert_eq!(polled(&grants, false)[header::ACCESS_CONTROL_ALLOW_ORIGIN], FRONT);
    }
}

//! The keys of `workers.route_by`.

use std::{
    fmt,
    num::NonZeroU64,
    sync::atomic::{AtomicU8, Ordering::Relaxed},
};

use http::{Request, header};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::config::route_by::RouteBy;

/// The node warns that `workers.route_by` may be wrong if this many of its first handshakes all lack a routing key. A
/// single one proves little, because it may come from a page that needs no key, such as a lobby.
const MISSES_TO_WARN: u8 = 3;

/// The hash of the value that `workers.route_by` names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RouteKey(NonZeroU64);

impl RouteKey {
    pub(crate) fn of(value: &[u8]) -> RouteKey {
        RouteKey(NonZeroU64::new(xxh3_64(value)).unwrap_or(NonZeroU64::MIN))
    }

    /// Reads a key as it is displayed.
    pub(crate) fn parse(text: &str) -> Option<RouteKey> {
        NonZeroU64::new(u64::from_str_radix(text, 16).ok()?).map(RouteKey)
    }

    /// The routing key of a handshake, if it has one. If the configured query parameter or cookie is missing, its name
    /// in lower case is tried too.
    pub(crate) fn of_request<B>(by: &RouteBy, request: &Request<B>) -> Option<RouteKey> {
        match by {
            RouteBy::Query(name) => {
                let pairs: Vec<(String, String)> = serde_urlencoded::from_str(request.uri().query()?).ok()?;
                let find = |name: &str| pairs.iter().find(|(key, _)| key == name);
                find(name).or_else(|| find(&name.to_ascii_lowercase())).map(|(_, value)| RouteKey::of(value.as_bytes()))
            }
            RouteBy::Cookie(name) => {
                let find = |name: &str| {
                    let lines = request.headers().get_all(header::COOKIE).iter();
                    let mut pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
                    pairs.find_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))
                };
                find(name).or_else(|| find(&name.to_ascii_lowercase())).map(RouteKey::of)
            }
            RouteBy::Header(name) => request.headers().get(name).map(|value| RouteKey::of(value.as_bytes())),
            RouteBy::Namespace => None,
        }
    }

    /// A hash of the key and a worker's id.
    pub(super) fn weight(self, worker: &str) -> u64 {
        xxh3_64_with_seed(worker.as_bytes(), self.0.get())
    }
}

impl fmt::Display for RouteKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Detects that clients do not send the query parameter, cookie or header that `workers.route_by` names.
#[derive(Debug, Default)]
pub(crate) struct KeyCheck {
    /// Counts the first handshakes without a routing key. It stays at `MISSES_TO_WARN` once a handshake has had a key,
    /// or the warning has been logged.
    misses: AtomicU8,
}

impl KeyCheck {
    /// Records whether a handshake had a routing key. Returns true exactly once, if the first `MISSES_TO_WARN` all had
    /// none.
    pub(crate) fn is_never_found(&self, key: Option<RouteKey>) -> bool {
        let next = |misses| (misses < MISSES_TO_WARN).then(|| if key.is_some() { MISSES_TO_WARN } else { misses + 1 });
        self.misses.try_update(Relaxed, Relaxed, next) == Ok(MISSES_TO_WARN - 1) && key.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exact_name_is_preferred_to_its_lower_case() {
        let key = |by: RouteBy, query: &str, cookie: &str| {
            RouteKey::of_request(&by, &Request::get(format!("/?{query}")).header("cookie", cookie).body(()).unwrap())
        };
        for (sent, expected) in [("roomid=a&roomId=b", Some("b")), ("roomid=a", Some("a")), ("ROOMID=a", None)] {
            let expected = expected.map(|value| RouteKey::of(value.as_bytes()));
            assert_eq!(key(RouteBy::Query("roomId".into()), sent, ""), expected);
            assert_eq!(key(RouteBy::Cookie("roomId".into()), "", &sent.replace('&', "; ")), expected);
        }
    }

    #[test]
    fn missing_keys_are_reported_once_and_only_if_no_handshake_has_had_one() {
        let reports = |keys: [Option<RouteKey>; 5]| {
            let check = KeyCheck::default();
            keys.map(|key| check.is_never_found(key))
        };
        assert_eq!(reports([None; 5]), [false, false, true, false, false]);
        assert_eq!(reports([None, None, Some(RouteKey::of(b"a")), None, None]), [false; 5]);
    }
}
